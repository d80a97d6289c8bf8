package e2e_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric/noop"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/telemetry"
)

// cardNumber is sensitive data that the tests put in errors and panics. It must not appear in any span.
const cardNumber = "4111-1111-1111"

// traces collects the spans of a test's Apps.
type traces struct {
	*tracetest.InMemoryExporter
	t        *testing.T
	provider *sdktrace.TracerProvider
}

// newTraces returns an empty span collector. When the test ends, it checks that every span has ended and that no span
// contains cardNumber.
func newTraces(t *testing.T) *traces {
	exporter, all := tracetest.NewInMemoryExporter(), tracetest.NewSpanRecorder()
	t.Cleanup(func() {
		for _, s := range all.Started() {
			if s.EndTime().IsZero() {
				t.Errorf("span %q has not ended", s.Name())
			}
			if text := fmt.Sprint(s.Name(), s.Attributes(), s.Events(), s.Status()); strings.Contains(text, cardNumber) {
				t.Errorf("a span has payload data: %s", text)
			}
		}
	})
	return &traces{exporter, t, sdktrace.NewTracerProvider(sdktrace.WithSyncer(exporter), sdktrace.WithSpanProcessor(all),
		sdktrace.WithSampler(sdktrace.ParentBased(sdktrace.AlwaysSample())))}
}

func (tr *traces) config(roles ...daybook.Role) daybook.Config {
	return daybook.Config{
		Sagas: saga.Config{LocalBudget: -1}, // a local step has other spans than a dispatched one
		Roles: roles, Telemetry: telemetry.New(telemetry.Config{TracerProvider: tr.provider, MeterProvider: noop.NewMeterProvider()}),
	}
}

// recordSpan records a span as application code would, and returns its context.
func (tr *traces) recordSpan(ctx context.Context, name string) context.Context {
	ctx, span := tr.provider.Tracer("test").Start(ctx, name)
	span.End()
	return ctx
}

// paths groups the ended spans by their names and those of their ancestors, as in "POST > command order.place". A
// parent that was not recorded appears as "remote".
func (tr *traces) paths() map[string]tracetest.SpanStubs {
	spans, byID := tr.GetSpans(), map[trace.SpanID]tracetest.SpanStub{}
	for _, s := range spans {
		byID[s.SpanContext.SpanID()] = s
	}
	paths := map[string]tracetest.SpanStubs{}
	for _, s := range spans {
		path := s.Name
		for at := s; at.Parent.IsValid(); path = at.Name + " > " + path {
			if at = byID[at.Parent.SpanID()]; at.Name == "" {
				at.Name = "remote"
			}
		}
		path = strings.ReplaceAll(path, "daybook.", "")
		paths[path] = append(paths[path], s)
	}
	return paths
}

// await waits for a span at path that has the attributes, and returns it. Each attribute has the form "key=value".
func (tr *traces) await(path string, attributes ...string) (found tracetest.SpanStub) {
	tr.t.Helper()
	livetest.Eventually(tr.t, fmt.Sprint("a span ends at ", path, attributes), func() bool {
		return slices.ContainsFunc(tr.paths()[path], func(s tracetest.SpanStub) bool {
			found = s
			return !slices.ContainsFunc(attributes, func(want string) bool {
				key, value, _ := strings.Cut(want, "=")
				return attributeOf(s, key) != value
			})
		})
	}, tr.String)
	return found
}

func (tr *traces) String() string {
	var lines []string
	for path, spans := range tr.paths() {
		lines = append(lines, fmt.Sprintf("%s (%d)", path, len(spans)))
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// spansNamed returns the ended spans with the given name.
func (tr *traces) spansNamed(name string) tracetest.SpanStubs {
	return slices.DeleteFunc(tr.GetSpans(), func(s tracetest.SpanStub) bool { return s.Name != name })
}

func attributeOf(s tracetest.SpanStub, key string) string {
	for _, a := range s.Attributes {
		if a.Key == attribute.Key(key) {
			return fmt.Sprint(a.Value.AsInterface())
		}
	}
	return ""
}

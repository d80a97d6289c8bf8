package telemetry

import (
	"context"
	"maps"
	"strings"
	"testing"

	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/app/instrument/attach"
)

func tracingParts(provider trace.TracerProvider) *attach.Parts {
	parts := new(attach.Parts)
	addTracing(parts, provider, baggageKeys{}, "")
	return parts
}

func TestTracingAllocatesNothingWhenOff(t *testing.T) {
	unset, command := tracingParts(nil), &bus.Command{Type: "order.place"}
	handler := unset.Middleware[0](func(context.Context, *bus.Command) (bus.Reply, error) { return bus.Reply{}, nil })
	for name, h := range map[string]*instrument.Hooks{
		"no telemetry": nil, "no global provider": &unset.Hooks, "noop provider": &tracingParts(noop.NewTracerProvider()).Hooks,
	} {
		ctx := instrument.WithEnv(h.WithoutSpan(t.Context()), instrument.Env{Hooks: h})
		allocations := testing.AllocsPerRun(1000, func() {
			_, err := handler(h.Inject(ctx), command)
			end := func(_ context.Context, span instrument.Span) { span.End(&err) }
			m := eventstore.OutboxMessage{Topic: "orders"}
			end(h.StartLoad(ctx, m.Stream))
			end(h.StartAppend(ctx, []eventstore.Write{{}}))
			end(h.StartSend(ctx, &m))
			end(instrument.From(ctx).StartProcess(ctx, instrument.Destination{Name: "orders"}, &m.RecordedEvent))
			end(h.StartWait(ctx, []string{"a", "b"}))
		})
		if allocations != 0 {
			t.Errorf("%s: %v allocations, want 0", name, allocations)
		}
	}
}

func TestStoredTraceContextOmitsLongAndInheritedTracestate(t *testing.T) {
	const parent = "00-0123456789abcdef0123456789abcdef-0123456789abcdef-01"
	h, long := &instrument.Hooks{Tracer: &tracer{}}, strings.Repeat("x", 256)
	ctx := eventstore.WithMetadata(t.Context(), eventstore.Metadata{Headers: map[string]string{"tracestate": "old=1", "own": "kept"}})
	ctx = h.Tracer.Continue(ctx, map[string]string{"traceparent": parent, "tracestate": "a=" + long + ",b=" + long})
	if got := eventstore.MetadataFrom(h.Inject(ctx)).Headers; !maps.Equal(got, map[string]string{"traceparent": parent, "own": "kept"}) {
		t.Errorf("stored headers: %v, want only traceparent and own", got)
	}
}

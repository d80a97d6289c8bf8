package telemetry

import (
	"context"
	"errors"
	"log/slog"
	"reflect"
	"strings"
	"sync"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/app/instrument/attach"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/command/conduct"
)

const (
	// maxSiblings limits the spans of one name under one stored parent, for large appends and endless retries.
	maxSiblings = 32
	// maxFamilies bounds the memory for counting siblings. The counts restart when it is reached.
	maxFamilies = 8192
	// maxTracestate limits the bytes that a client can add to each event.
	maxTracestate = 512
)

var spanKinds = [...]trace.SpanKind{
	instrument.Internal: trace.SpanKindInternal, instrument.Client: trace.SpanKindClient, instrument.Consumer: trace.SpanKindConsumer,
}

// tracer implements [instrument.Tracer].
type tracer struct {
	otel trace.Tracer
	// placeholder is OpenTelemetry's default global provider. It is nil if the application had set a provider when the
	// App was created.
	placeholder trace.TracerProvider
	baggage     baggageKeys
	shard       string

	mu       sync.Mutex
	siblings map[family]int
}

// family identifies the spans that have the same name and stored parent.
type family struct {
	parent trace.SpanID
	name   string
}

func addTracing(parts *attach.Parts, provider trace.TracerProvider, keys baggageKeys, shard string) {
	t := &tracer{baggage: keys, shard: shard, siblings: map[family]int{}}
	if provider == nil {
		provider = otel.GetTracerProvider()
		// The API cannot tell whether a provider is set. If this type is renamed, only the shortcut in Enabled is lost.
		if reflect.TypeOf(provider).String() == "*global.tracerProvider" {
			t.placeholder = provider
		}
	}
	if _, off := provider.(noop.TracerProvider); off && len(keys.keys) == 0 {
		return
	}
	t.otel = provider.Tracer(scope)
	parts.Tracer, parts.Middleware = t, append(parts.Middleware, conduct.Declare(conduct.Passive, t.traceCommands))
}

func (t *tracer) Enabled() bool {
	return t.placeholder == nil || len(t.baggage.keys) > 0 || t.placeholder != otel.GetTracerProvider()
}

func (t *tracer) Start(ctx context.Context, op instrument.Op) (context.Context, instrument.Span) {
	options := []trace.SpanStartOption{trace.WithSpanKind(spanKinds[op.Kind])}
	if op.Cause == nil {
		ctx = t.Continue(ctx, eventstore.MetadataFrom(ctx).Headers)
	} else {
		ctx = t.WithBaggage(ctx, op.Cause.Headers)
		parent := trace.SpanContextFromContext(continueTrace(context.Background(), op.Cause.Headers))
		if parent.IsValid() && op.Cause.Stale() {
			options = append(options, trace.WithLinks(trace.Link{SpanContext: parent}))
			parent = trace.SpanContext{}
		} else if parent.IsSampled() && !t.admit(family{parent.SpanID(), op.Name}) {
			unsampled := parent.WithTraceFlags(parent.TraceFlags().WithSampled(false))
			return trace.ContextWithSpanContext(ctx, unsampled), instrument.Span{}
		}
		ctx = trace.ContextWithSpanContext(ctx, parent)
	}
	if op.ChildOnly && !trace.SpanContextFromContext(ctx).IsValid() {
		return ctx, instrument.Span{}
	}
	ctx, span := t.otel.Start(ctx, op.Name, options...)
	if !span.IsRecording() {
		span.End()
		return ctx, instrument.Span{}
	}
	if t.shard != "" {
		span.SetAttributes(attribute.String("daybook.shard", t.shard))
	}
	return ctx, instrument.Span{Recorder: recorder{span}}
}

// admit counts a span, and reports whether its family is still within maxSiblings.
func (t *tracer) admit(f family) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.siblings) >= maxFamilies {
		clear(t.siblings)
	}
	t.siblings[f]++
	return t.siblings[f] <= maxSiblings
}

func (t *tracer) Headers(ctx context.Context) map[string]string {
	members := t.baggage.encode(ctx)
	if members == "" && !trace.SpanContextFromContext(ctx).IsValid() {
		return nil
	}
	headers := propagation.MapCarrier{}
	propagation.TraceContext{}.Inject(ctx, headers)
	if len(headers[eventstore.HeaderTracestate]) > maxTracestate {
		delete(headers, eventstore.HeaderTracestate)
	}
	if members != "" {
		headers[instrument.HeaderBaggage] = members
	}
	return headers
}

func (t *tracer) Continue(ctx context.Context, headers map[string]string) context.Context {
	return continueTrace(t.baggage.complete(ctx, headers), headers)
}

func continueTrace(ctx context.Context, headers map[string]string) context.Context {
	if trace.SpanContextFromContext(ctx).IsValid() {
		return ctx
	}
	return propagation.TraceContext{}.Extract(ctx, propagation.MapCarrier(headers))
}

func (t *tracer) WithSpanOf(ctx, other context.Context) context.Context {
	return trace.ContextWithSpan(t.baggage.replace(ctx, baggage.FromContext(other)), trace.SpanFromContext(other))
}

func (t *tracer) WithBaggage(ctx context.Context, headers map[string]string) context.Context {
	return t.baggage.replace(ctx, t.baggage.parse(headers))
}

// recorder implements [instrument.Recorder].
type recorder struct{ span trace.Span }

func (r recorder) Rename(name string) { r.span.SetName(name) }

// Set adds attributes, except empty strings. It repairs invalid UTF-8, which would fail the export of a whole batch.
func (r recorder) Set(attrs ...slog.Attr) {
	converted := make([]attribute.KeyValue, 0, len(attrs))
	for _, a := range attrs {
		switch v := a.Value.Any().(type) {
		case string:
			if v != "" {
				converted = append(converted, attribute.String(a.Key, strings.ToValidUTF8(v, "\uFFFD")))
			}
		case int64:
			converted = append(converted, attribute.Int64(a.Key, v))
		case bool:
			converted = append(converted, attribute.Bool(a.Key, v))
		case []string:
			converted = append(converted, attribute.StringSlice(a.Key, v))
		}
	}
	r.span.SetAttributes(converted...)
}

// Finish ends the span. It records only the type of err, because the text may quote a payload.
func (r recorder) Finish(err error) {
	if err != nil {
		kind := errorType(err)
		r.span.SetAttributes(attribute.String("error.type", kind))
		r.span.SetStatus(codes.Error, kind)
	}
	r.span.End()
}

// traceCommands is the middleware that records one span for a command and all its retries.
func (t *tracer) traceCommands(next bus.Handler) bus.Handler {
	return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
		if !t.Enabled() || c.Deadline.Equal(instrument.SettleDeadline()) {
			return next(ctx, c)
		}
		ctx, span := t.Start(ctx, instrument.Op{Name: "daybook.command " + c.Type})
		if !span.Recording() {
			return next(ctx, c)
		}
		var failure error
		defer span.End(&failure)
		reply, err := next(ctx, c)
		outcome := commandOutcome(reply, err)
		if errors.Is(err, stage.ErrDeferred) {
			outcome = "deferred"
		} else if outcome == "failed" {
			failure = err
		}
		span.Set(slog.String("daybook.command.type", c.Type), slog.String("daybook.command.id", c.ID.String()),
			slog.String("daybook.command.target", c.Target), slog.String("daybook.command.outcome", outcome),
			slog.Int("daybook.command.attempts", reply.Attempts), slog.String("daybook.command.refusal", reply.Code),
			slog.String("messaging.message.conversation_id", eventstore.MetadataFrom(ctx).CorrelationID))
		return reply, err
	}
}

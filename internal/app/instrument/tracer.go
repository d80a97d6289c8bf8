package instrument

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

// HeaderBaggage holds W3C baggage in the metadata of an event.
const HeaderBaggage = "baggage"

// Tracer creates spans, and converts trace context and the configured baggage keys to and from headers.
type Tracer interface {
	// Enabled reports whether tracing is on. It must not allocate.
	Enabled() bool
	Start(context.Context, Op) (context.Context, Span)
	// Headers returns the trace context of ctx, or nil.
	Headers(ctx context.Context) map[string]string
	// Continue adds the trace context in headers to ctx, unless the headers are malformed or ctx already has a span. It
	// also adds the baggage that ctx lacks.
	Continue(ctx context.Context, headers map[string]string) context.Context
	// WithSpanOf replaces the span and baggage of ctx with those of other.
	WithSpanOf(ctx, other context.Context) context.Context
	// WithBaggage replaces the baggage of ctx with that in headers.
	WithBaggage(ctx context.Context, headers map[string]string) context.Context
}

// Kind is the role of a span.
type Kind uint8

// The kinds of spans.
const (
	Internal Kind = iota
	Client
	Consumer
)

// Op describes a span to start.
type Op struct {
	Name string
	Kind Kind
	// Cause is set for asynchronous work. It is the parent, instead of the context's span.
	Cause *Cause
	// ChildOnly omits the span if it has no parent.
	ChildOnly bool
}

// Cause is the stored trace context that asynchronous work continues.
type Cause struct {
	Headers map[string]string
	Age     time.Duration
}

// Stale reports whether the trace is too old for new spans. A new trace is then started, with a link to the old one.
func (c Cause) Stale() bool { return c.Age > time.Hour }

// Recorder is a span that is being recorded.
type Recorder interface {
	Rename(name string)
	Set(...slog.Attr)
	Finish(error)
}

// Span is a started span. The zero value records nothing, and allows only Recording and End.
type Span struct{ Recorder }

// ErrPanic marks the error of a span as a panic.
var ErrPanic = errors.New("panicked")

// Recording reports whether the span takes attributes.
func (s Span) Recording() bool { return s.Recorder != nil }

// End ends the span with *err. When deferred, it also records a panic and then panics again.
func (s Span) End(err *error) {
	if !s.Recording() {
		return
	}
	if p := recover(); p != nil {
		s.Finish(ErrPanic)
		panic(p)
	}
	s.Finish(*err)
}

// Tracing reports whether h creates spans.
func (h *Hooks) Tracing() bool { return h != nil && h.Tracer != nil && h.Tracer.Enabled() }

// Headers returns the trace context of ctx, or nil.
func (h *Hooks) Headers(ctx context.Context) map[string]string {
	if !h.Tracing() {
		return nil
	}
	return h.Tracer.Headers(ctx)
}

// WithoutSpan removes the span and baggage of ctx, for workers that outlive the span that started them.
func (h *Hooks) WithoutSpan(ctx context.Context) context.Context {
	if h == nil || h.Tracer == nil {
		return ctx
	}
	return h.Tracer.WithSpanOf(ctx, context.Background())
}

// WithBaggageOf gives ctx the baggage of an event, for a handler that gets no span.
func (h *Hooks) WithBaggageOf(ctx context.Context, e *eventstore.RecordedEvent) context.Context {
	if !h.Tracing() {
		return ctx
	}
	return h.Tracer.WithBaggage(ctx, e.Metadata.Headers)
}

// Inject adds the trace context of ctx to its metadata, so that events and messages store it.
func (h *Hooks) Inject(ctx context.Context) context.Context {
	headers := h.Headers(ctx)
	if headers == nil {
		return ctx
	}
	ctx = eventstore.WithMetadata(ctx, eventstore.Metadata{Headers: headers})
	if headers[eventstore.HeaderTraceparent] != "" && headers[eventstore.HeaderTracestate] == "" { // an inherited tracestate belongs to the replaced traceparent
		delete(eventstore.MetadataFrom(ctx).Headers, eventstore.HeaderTracestate)
	}
	return ctx
}

// CauseOf returns the trace context of a message.
func (h *Hooks) CauseOf(e *eventstore.RecordedEvent) *Cause {
	cause, now := &Cause{Headers: e.Metadata.Headers}, time.Now
	if h.Clock != nil {
		now = h.Clock
	}
	if !e.RecordedAt.IsZero() { // a message from another system may have no time
		cause.Age = now().Sub(e.RecordedAt)
	}
	return cause
}

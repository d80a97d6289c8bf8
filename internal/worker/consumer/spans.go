package consumer

import (
	"context"
	"errors"
	"log/slog"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument"
)

// Spans gives handlers the spans of their events. A [Plan] embeds it, and the worker fills it before Load.
type Spans struct{ contexts []context.Context }

// tracedPlan is a [Plan] that embeds [Spans].
type tracedPlan interface{ setSpans([]context.Context) }

var _ tracedPlan = (*Spans)(nil)

func (s *Spans) setSpans(contexts []context.Context) { s.contexts = contexts }

// EventContext adds the span of the plan's event with the given index to ctx, if the event is traced.
func (s *Spans) EventContext(ctx context.Context, index int) context.Context {
	if s.contexts == nil {
		return ctx
	}
	return instrument.From(ctx).Tracer.WithSpanOf(ctx, s.contexts[index])
}

// eventSpans has one span for each event of an attempt. The worker ends them, even if it abandons a handler.
type eventSpans []instrument.Span

// startSpans returns the span of each event and its context, or nil if the events are not traced.
func (w *Worker) startSpans(ctx context.Context, events []eventstore.RecordedEvent) (eventSpans, []context.Context) {
	hooks, to := instrument.From(ctx), w.spec.Destination
	if !hooks.Tracing() || to.Name == "" || w.spec.Rebuild.Inactive {
		return nil, nil
	}
	attempt := Attempt(ctx)
	to.ChildOnly = to.ChildOnly && attempt == 1
	spans, contexts := make(eventSpans, len(events)), make([]context.Context, len(events))
	for i := range events {
		contexts[i], spans[i] = hooks.StartProcess(ctx, to, &events[i])
		if spans[i].Recording() {
			spans[i].Set(slog.String("daybook.handler.name", w.spec.Name), slog.Int("daybook.handler.version", w.spec.Version),
				slog.Int("daybook.delivery.attempt", attempt), slog.Int("daybook.batch.events", len(events)))
		}
	}
	return spans, contexts
}

// end ends the spans. If *err is due to one event, only that event's span fails.
func (s eventSpans) end(err *error) {
	if s == nil {
		return
	}
	failed, known := errors.AsType[*failedError](*err)
	for i, span := range s {
		switch {
		case !span.Recording():
		case known && failed.index >= 0 && failed.index != i:
			span.Set(slog.Bool("daybook.batch.rolled_back", true))
			span.Finish(nil)
		default:
			span.Finish(*err)
		}
	}
}

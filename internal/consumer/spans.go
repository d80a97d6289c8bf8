package consumer

import (
	"context"
	"errors"
	"log/slog"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/instrument"
)

// eventSpans has one span for each event of an attempt. The worker ends them, even if it abandons a handler.
type eventSpans []instrument.Span

// eventContexts holds the context of each event's span.
type eventContexts map[uuid.UUID]context.Context

type eventContextsKey struct{}

func (w *Worker) startSpans(ctx context.Context, events []eventstore.RecordedEvent) (context.Context, eventSpans) {
	hooks, to := instrument.From(ctx), w.spec.Destination
	if !hooks.Tracing() || to.Name == "" || w.spec.Rebuild.Inactive {
		return ctx, nil
	}
	attempt := Attempt(ctx)
	to.ChildOnly = to.ChildOnly && attempt == 1
	spans, contexts := make(eventSpans, len(events)), eventContexts{}
	for i := range events {
		contexts[events[i].ID], spans[i] = hooks.StartProcess(ctx, to, &events[i])
		if spans[i].Recording() {
			spans[i].Set(slog.String("daybook.handler.name", w.spec.Name), slog.Int("daybook.handler.version", w.spec.Version),
				slog.Int("daybook.delivery.attempt", attempt), slog.Int("daybook.batch.events", len(events)))
		}
	}
	return context.WithValue(ctx, eventContextsKey{}, contexts), spans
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

// EventContext adds the span of an event to the context of an [Applier], for the event's handler.
func EventContext(ctx context.Context, event uuid.UUID) context.Context {
	contexts, _ := ctx.Value(eventContextsKey{}).(eventContexts)
	if traced, ok := contexts[event]; ok {
		return instrument.From(ctx).Tracer.WithSpanOf(ctx, traced)
	}
	return ctx
}

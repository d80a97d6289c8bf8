package instrument

import (
	"context"
	"log/slog"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
)

// maxEventTypes limits the attribute daybook.event.types.
const maxEventTypes = 16

// StartLoad starts the span of an aggregate load.
func (h *Hooks) StartLoad(ctx context.Context, stream eventstore.StreamID) (context.Context, Span) {
	if !h.Tracing() {
		return ctx, Span{}
	}
	ctx, span := h.Tracer.Start(ctx, Op{Name: "daybook.load " + stream.Category, ChildOnly: true})
	if span.Recording() {
		span.setStream(stream)
	}
	return ctx, span
}

// StartAppend starts the span of an append, named after its first stream. Events appended with the returned context
// store the span's trace context.
func (h *Hooks) StartAppend(ctx context.Context, writes []eventstore.Write) (context.Context, Span) {
	if !h.Tracing() {
		return ctx, Span{}
	}
	var first eventstore.StreamID // zero if only a command's outcome is stored
	if len(writes) > 0 {
		first = writes[0].Stream
	}
	ctx, span := h.Tracer.Start(ctx, Op{Name: strings.TrimSpace("daybook.append " + first.Category)})
	if span.Recording() {
		var types []string
		events := 0
		for _, w := range writes {
			events += len(w.Events)
			for _, e := range w.Events {
				if len(types) < maxEventTypes && !slices.Contains(types, e.Type) {
					types = append(types, e.Type)
				}
			}
		}
		span.setStream(first)
		span.Set(slog.Int("daybook.append.streams", len(writes)), slog.Int("daybook.append.events", events), slog.Any("daybook.event.types", types))
	}
	return h.Inject(ctx), span
}

// StartSend starts the span of one attempt to publish a message.
func (h *Hooks) StartSend(ctx context.Context, m *eventstore.OutboxMessage) (context.Context, Span) {
	if !h.Tracing() {
		return ctx, Span{}
	}
	ctx, span := h.Tracer.Start(ctx, Op{Name: "send " + m.Topic, Kind: Client, Cause: h.CauseOf(&m.RecordedEvent), ChildOnly: true})
	span.setMessage("send", m.Topic, &m.RecordedEvent)
	return ctx, span
}

// Destination describes a consumer in its spans.
type Destination struct {
	// Name is a topic or a projection.
	Name string
	// ChildOnly is [Op.ChildOnly], for consumers that may read the whole log.
	ChildOnly bool
}

// StartProcess starts the span in which a consumer processes a message.
func (h *Hooks) StartProcess(ctx context.Context, to Destination, e *eventstore.RecordedEvent) (context.Context, Span) {
	if !h.Tracing() {
		return ctx, Span{}
	}
	cause := h.CauseOf(e)
	if to.ChildOnly && (cause.Stale() || len(cause.Headers) == 0) { // skips the tracer, so that catching up stays fast
		return h.WithBaggageOf(ctx, e), Span{}
	}
	ctx, span := h.Tracer.Start(ctx, Op{Name: "process " + to.Name, Kind: Consumer, Cause: cause, ChildOnly: to.ChildOnly})
	span.setMessage("process", to.Name, e)
	return ctx, span
}

// StartJob starts the trace of one attempt of a scheduled job.
func (h *Hooks) StartJob(ctx context.Context, job string, attempt int) (context.Context, Span) {
	if !h.Tracing() {
		return ctx, Span{}
	}
	ctx, span := h.Tracer.Start(ctx, Op{Name: "daybook.job " + job, Kind: Consumer})
	if span.Recording() {
		span.Set(slog.String("daybook.job.name", job), slog.Int("daybook.delivery.attempt", attempt))
	}
	return ctx, span
}

// StartWait starts the span of a wait for a token.
func (h *Hooks) StartWait(ctx context.Context, projections []string) (context.Context, Span) {
	if !h.Tracing() {
		return ctx, Span{}
	}
	return h.Tracer.Start(ctx, Op{Name: "daybook.wait " + strings.Join(projections, ","), ChildOnly: true})
}

func (s Span) setStream(stream eventstore.StreamID) {
	s.Set(slog.String("daybook.stream.category", stream.Category), slog.String("daybook.stream.id", stream.ID))
}

func (s Span) setMessage(operation, destination string, e *eventstore.RecordedEvent) {
	if !s.Recording() {
		return
	}
	s.setStream(e.Stream)
	s.Set(slog.String("messaging.system", "daybook"), slog.String("messaging.destination.name", destination),
		slog.String("messaging.operation.type", operation), slog.String("messaging.operation.name", operation),
		slog.String("messaging.message.id", e.ID.String()), slog.String("messaging.message.conversation_id", e.Metadata.CorrelationID),
		slog.String("daybook.event.type", e.Type), slog.String("daybook.event.position", e.Position.String()))
}

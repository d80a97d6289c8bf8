package runtime

import (
	"context"
	"log/slog"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/instrument"
)

// startSpan starts the span of a reaction, and sets s.trace.
func (t *txn) startSpan(ctx context.Context, in *instance, s *input) (context.Context, instrument.Span) {
	hooks := instrument.From(ctx)
	if !hooks.Tracing() {
		return ctx, instrument.Span{}
	}
	op := instrument.Op{Name: "daybook.saga " + t.name, Cause: &instrument.Cause{}}
	var trigger slog.Attr
	switch {
	case s.Event != nil:
		op.Cause, trigger = hooks.CauseOf(s.StoredEvent()), slog.String("daybook.event.type", s.Event.Type)
	case s.Reply != nil:
		trigger = slog.String("daybook.saga.reply", string(s.Reply.State))
		if s.message != nil {
			op.Cause = hooks.CauseOf(s.message)
		}
	case s.Action != nil:
		trigger = slog.String("daybook.saga.action", s.Action.Name)
	default:
		op.Name, op.Kind, trigger = "daybook.timer "+t.name, instrument.Consumer, slog.String("daybook.timer.name", s.Timer)
		op.Cause.Headers, _ = eventstore.DecodeHeaders(s.timerPayload) // an unreadable one starts a new trace
		op.Cause.Age = t.Now.Sub(in.Header.StartedAt)                  // the timer's own age would let a periodic one extend a trace forever
	}
	ctx, span := hooks.Tracer.Start(ctx, op)
	if span.Recording() {
		span.Set(slog.String("daybook.saga.type", t.name), slog.String("daybook.saga.key", in.Key), trigger)
	}
	s.trace = hooks.Headers(ctx)
	return ctx, span
}

// describeSpan adds the result of a reaction. Its step is the one that it sends a command for, or else the one answered.
func (t *txn) describeSpan(span instrument.Span, in *instance, s input, fx flow.Effects) {
	if !span.Recording() {
		return
	}
	span.Set(slog.String("daybook.saga.state", string(in.state.State)), slog.String("daybook.saga.stuck.reason", in.state.Stuck.Reason),
		slog.String("messaging.message.conversation_id", in.Header.CorrelationID))
	step, direction := s.Origin.Step, s.Origin.Direction
	if len(fx.Commands) > 0 {
		step, direction = fx.Commands[0].Step, fx.Commands[0].Direction
	}
	if step == "" {
		return
	}
	label := "forward"
	if direction == flow.Undo {
		label = "compensation"
	}
	span.Set(slog.String("daybook.saga.step", step), slog.String("daybook.saga.direction", label))
	if len(fx.Commands) > 0 && s.Timer == "" {
		span.Rename("daybook.saga " + t.name + "." + step)
	}
}

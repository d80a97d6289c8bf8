package runtime

import (
	"context"
	"log/slog"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/instrument"
)

// startSpan starts the span of a reaction, and stores its trace context in the input.
func (t *txn) startSpan(ctx context.Context, inst *instance, in *input) (context.Context, instrument.Span) {
	hooks := instrument.From(ctx)
	if !hooks.Tracing() {
		return ctx, instrument.Span{}
	}
	op := instrument.Op{Name: "daybook.saga " + t.name, Cause: &instrument.Cause{}}
	var trigger slog.Attr
	switch {
	case in.Event != nil:
		op.Cause, trigger = hooks.CauseOf(in.StoredEvent()), slog.String("daybook.event.type", in.Event.Type)
	case in.Reply != nil:
		trigger = slog.String("daybook.saga.reply", string(in.Reply.State))
		if in.message != nil {
			op.Cause = hooks.CauseOf(in.message)
		}
	case in.Action != nil:
		trigger = slog.String("daybook.saga.action", in.Action.Name)
	default:
		op.Name, op.Kind, trigger = "daybook.timer "+t.name, instrument.Consumer, slog.String("daybook.timer.name", in.Timer)
		op.Cause.Headers, _ = eventstore.DecodeHeaders(in.timerPayload) // unreadable headers start a new trace
		op.Cause.Age = t.Now.Sub(inst.Header.StartedAt)                 // with the timer's own age, a periodic timer would extend its trace forever
	}
	ctx, span := hooks.Tracer.Start(ctx, op)
	if span.Recording() {
		span.Set(slog.String("daybook.saga.type", t.name), slog.String("daybook.saga.key", inst.Key), trigger)
	}
	in.trace = hooks.Headers(ctx)
	return ctx, span
}

// describeSpan adds the result of a reaction to its span. The span's step is that of the first command sent, or else
// the step that was answered.
func (t *txn) describeSpan(span instrument.Span, inst *instance, in input, fx flow.Effects) {
	if !span.Recording() {
		return
	}
	span.Set(slog.String("daybook.saga.state", string(inst.state.State)), slog.String("daybook.saga.stuck.reason", inst.state.Stuck.Reason),
		slog.String("messaging.message.conversation_id", inst.Header.CorrelationID))
	step, direction := in.Origin.Step, in.Origin.Direction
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
	if len(fx.Commands) > 0 && in.Timer == "" {
		span.Rename("daybook.saga " + t.name + "." + step)
	}
}

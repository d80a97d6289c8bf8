package saga

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/flow"
)

// recorder collects the effects of one input on one instance. All kinds of machine use it.
type recorder struct {
	ctx  context.Context
	prep flow.Preparer
	i    *flow.Instance
	in   flow.Input
	now  time.Time
	fx   flow.Effects
}

func newRecorder(ctx context.Context, prep flow.Preparer, i *flow.Instance, in flow.Input) *recorder {
	if i.Extra == nil {
		i.Extra = map[string]string{}
	}
	return &recorder{ctx: ctx, prep: prep, i: i, in: in, now: flow.Instant(in.Now)}
}

// note adds an entry to the history.
func (r *recorder) note(kind, step, text string) {
	e := flow.Entry{Kind: kind, Step: step, Text: text}
	if r.in.Event != nil {
		e.Event, e.Position = r.in.Event.ID, r.in.Event.Position
	}
	if r.in.Action != nil {
		e.Actor, e.Reason = r.in.Action.Actor, r.in.Action.Reason
	}
	r.fx.History = append(r.fx.History, e)
}

// ignore counts an input that changes nothing, and notes it in the history.
func (r *recorder) ignore(step, text string) {
	r.fx.Ignored++
	r.note("ignored", step, text)
}

// addCommand prepares and records a new command. It returns a description such as "TakePayment to 42".
func (r *recorder) addCommand(c flow.Command, to string, payload any) (string, error) {
	c.ID = flow.CommandID(r.i.Ref, c.Step, c.Direction, c.Intent)
	prepared, err := r.prep.Prepare(r.ctx, to, payload)
	if err != nil {
		return "", fmt.Errorf("saga: %s: prepare %T of %q: %w", r.i.Ref, payload, c.Step, err)
	}
	c.Type, c.Target, c.ContentType, c.Data, c.Payload = prepared.Type, prepared.Target, prepared.ContentType, prepared.Data, prepared.Payload
	r.fx.Commands = append(r.fx.Commands, c)
	return describeCommand(payloadName(payload), to), nil
}

// resend records that a stored command is to be sent again, with the same ID and payload.
func (r *recorder) resend(step string, direction flow.Direction, intent, undoes int) {
	c := flow.Command{
		ID: flow.CommandID(r.i.Ref, step, direction, intent), Step: step, Direction: direction, Intent: intent, Again: true,
	}
	if direction == flow.Undo {
		c.Undoes = flow.CommandID(r.i.Ref, step, flow.Do, undoes)
	}
	r.fx.Commands = append(r.fx.Commands, c)
}

// closeDo closes a step's command, so that dispatchers do not execute it.
func (r *recorder) closeDo(step string, intent int) {
	id := flow.CommandID(r.i.Ref, step, flow.Do, intent)
	if !slices.Contains(r.fx.Closed, id) {
		r.fx.Closed = append(r.fx.Closed, id)
	}
}

// setTimer sets a timer. It replaces any earlier effect on a timer of that name.
func (r *recorder) setTimer(t flow.Timer) {
	r.dropTimerEffects(t.Name)
	r.fx.Timers = append(r.fx.Timers, t)
}

func (r *recorder) cancelTimers(names ...string) {
	for _, name := range names {
		r.dropTimerEffects(name)
		r.fx.Cancel = append(r.fx.Cancel, name)
	}
}

func (r *recorder) cancelAllTimers() { r.fx.CancelAll, r.fx.Timers, r.fx.Cancel = true, nil, nil }

func (r *recorder) dropTimerEffects(name string) {
	r.fx.Cancel = slices.DeleteFunc(r.fx.Cancel, func(n string) bool { return n == name })
	r.fx.Timers = slices.DeleteFunc(r.fx.Timers, func(t flow.Timer) bool { return t.Name == name })
}

// retryDelay returns the backoff after the given number of failures. The jitter derives from the ID of the failed
// command.
func retryDelay(r Retry, failed int, command uuid.UUID) time.Duration {
	return r.policy().Delay(failed, func() float64 {
		// The ID is a hash, so its bytes are uniformly distributed and the result is deterministic.
		return float64(binary.BigEndian.Uint64(command[8:])<<2>>11) / (1 << 53)
	}).Truncate(time.Millisecond)
}

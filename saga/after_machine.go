package saga

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/flow"
)

const (
	dueTimer = "due"
	sendStep = "send" // the only step of a delayed command
)

// afterMachine executes a delayed command. It builds the command when the instance starts, and stores it as the state.
type afterMachine struct {
	baseMachine
	delay  time.Duration
	spread time.Duration
	when   Trigger
}

// delayed is the state of a delayed command. It is stored, so its field names must not change.
type delayed struct {
	To, Name, Type, Target, ContentType string
	Data                                []byte
}

func (d delayed) CommandData() []byte { return d.Data }

func (d delayed) WithCommandData(data []byte) flow.DelayedCommand {
	d.Data = data
	return d
}

func (c *validator) checkTrigger(field string, t Trigger) {
	if !c.checkEvent("", field, t.event) {
		return
	}
	if t.build == nil {
		c.addError("", "pass a function", "field %s: the trigger of %s has no function", field, t.event)
	}
	if t.payload != nil {
		checkCommand(c, "", field, Command[struct{}]{payload: t.payload, build: func(struct{}) (string, any) { return "", nil }})
	}
}

func (m *afterMachine) buildCommand(e *eventstore.RecordedEvent, payload any) (to string, command any, err error) {
	err = m.when.build(payload, e, func(t string, c any) { to, command = t, c })
	return to, command, err
}

func (m *afterMachine) Starts(e *eventstore.RecordedEvent, payload any) (string, bool, error) {
	if _, ok := m.starts[e.Type]; !ok {
		return "", false, nil
	}
	to, _, err := m.buildCommand(e, payload)
	if err != nil || to == "" {
		return "", false, err
	}
	return to, true, flow.CheckKey(to)
}

func (m *afterMachine) Begin(ctx context.Context, prep flow.Preparer, ref flow.Ref, in flow.Input) (*flow.Instance, flow.Effects, error) {
	if in.Event == nil {
		return nil, flow.Effects{}, errors.New("saga: begin: there is no event")
	}
	to, payload, err := m.buildCommand(in.Event, in.Payload)
	if err != nil {
		return nil, flow.Effects{}, err
	}
	prepared, err := prep.Prepare(ctx, to, payload)
	if err != nil {
		return nil, flow.Effects{}, fmt.Errorf("saga: %s: prepare %T: %w", ref, payload, err)
	}
	i := newInstance(m.version, ref, in, delayed{
		To: to, Name: payloadName(payload), Type: prepared.Type, Target: prepared.Target, ContentType: prepared.ContentType, Data: prepared.Data,
	})
	r := newRecorder(ctx, prep, i, in)
	r.note("started", "", in.Event.Type)
	r.setTimer(flow.Timer{
		Name: dueTimer, After: m.delay, From: flow.Instant(in.Event.RecordedAt), Spread: m.spread,
		Does: "sends " + describeCommand(payloadName(payload), to),
	})
	return i, r.fx, nil
}

func (m *afterMachine) React(ctx context.Context, prep flow.Preparer, i *flow.Instance, in flow.Input) (flow.Effects, error) {
	r := newRecorder(ctx, prep, i, in)
	s := i.Step(sendStep)
	switch {
	case in.Action != nil:
		if err := m.onAction(r, s); err != nil {
			return flow.Effects{}, err
		}
	case i.State.Over():
		r.fx.Ignored++
	case in.Event != nil && len(m.keys[in.Event.Type]) > 0 && s == nil:
		m.end(r, "not sent: "+in.Event.Type)
	case in.Event != nil:
		r.ignore("", "late or duplicate event: "+in.Event.Type)
	case in.Reply != nil:
		m.onReply(r, s)
	case in.Timer == dueTimer && s == nil, in.Timer == sendStep+flow.RetryTimer && s != nil && s.State == flow.RetryLater:
		m.send(r)
	default:
		r.fx.Ignored++
	}
	r.updateStuck()
	return r.fx, nil
}

func (m *afterMachine) send(r *recorder) {
	if r.i.Step(sendStep) == nil {
		r.i.Steps = append(r.i.Steps, flow.Step{Name: sendStep, BeganAt: r.now})
	}
	s := r.i.Step(sendStep)
	d := r.i.Data.(delayed)
	s.Intent++
	s.State, s.SentAt, s.Sent = flow.Waiting, r.now, describeCommand(d.Name, d.To)
	r.fx.Commands = append(r.fx.Commands, flow.Command{
		ID: flow.CommandID(r.i.Ref, sendStep, flow.Do, s.Intent), Step: sendStep, Direction: flow.Do, Intent: s.Intent,
		Type: d.Type, Target: d.Target, ContentType: d.ContentType, Data: d.Data,
	})
	r.cancelTimers(dueTimer, sendStep+flow.RetryTimer)
	r.note("sent", sendStep, s.Sent)
}

func (m *afterMachine) onReply(r *recorder, s *flow.Step) {
	if s == nil || s.State != flow.Waiting || r.in.Origin.Intent != s.Intent {
		r.fx.Ignored++
		return
	}
	text := replyText(r.in.Reply)
	switch r.in.Reply.State {
	case flow.ReplyDone:
		s.State, s.Carried, s.EndedAt = flow.Done, true, r.now
		m.end(r, executedText)
	case flow.ReplyRefused:
		s.State, s.Text, s.EndedAt = flow.Refused, text, r.now
		r.note("refused", sendStep, text)
		m.end(r, "the handler refused the command")
	default:
		r.closeDo(sendStep, s.Intent)
		r.retryIndefinitely(s, flow.Do, text, "sends "+s.Sent+" again")
	}
}

func (m *afterMachine) end(r *recorder, text string) {
	r.i.State = flow.Completed
	r.cancelAllTimers()
	r.clearStuck(sendStep)
	if s := r.i.Step(sendStep); s != nil {
		r.closeDo(sendStep, s.Intent)
	}
	r.note(string(flow.Completed), "", text)
}

func (m *afterMachine) onAction(r *recorder, s *flow.Step) error {
	if err := r.checkAudit(); err != nil {
		return err
	}
	if r.i.State.Over() {
		return r.actionError("", "the instance has ended", "no action is needed")
	}
	switch a := r.in.Action; {
	case a.Name == flow.ActionCancel && s == nil:
		r.noteAction("", "the command will not be sent")
		m.end(r, "cancelled")
	case a.Name == flow.ActionRetry && s != nil && s.State == flow.Waiting:
		r.noteAction(sendStep, "resending the command")
		r.clearStuck(sendStep)
		r.resend(s, flow.Do)
	case a.Name == flow.ActionRetry:
		r.noteAction(sendStep, "sending the command now")
		r.clearStuck(sendStep)
		m.send(r)
	case a.Name == flow.ActionAnswer && s != nil && a.Event == nil:
		s.State, s.Marked, s.EndedAt = flow.Done, true, r.now
		r.noteAction(sendStep, "marked as executed")
		m.end(r, "by hand")
	default:
		return r.actionError(a.Step, "the action does not apply in the current state",
			"use retry to send the command now, cancel before it is sent, or answer after it is sent")
	}
	return nil
}

func (m *afterMachine) Awaits(i *flow.Instance) string {
	d, _ := i.Data.(delayed)
	command := describeCommand(d.Name, d.To)
	s := i.Step(sendStep)
	switch {
	case i.State.Over():
		return ""
	case s == nil:
		return "the time to send " + command
	case s.State == flow.RetryLater:
		return "the next attempt to send " + command
	}
	return command + " to be executed"
}

func (*afterMachine) Cancellable(i *flow.Instance) bool { return i.Step(sendStep) == nil }

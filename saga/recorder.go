package saga

import (
	"context"
	"encoding/binary"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// recorder collects the effects of one input on one instance. All kinds of machine use it.
type recorder struct {
	ctx  context.Context
	prep flow.Preparer
	i    *flow.Instance
	in   flow.Input
	now  time.Time
	fx   flow.Effects
	over bool // the instance had ended before the input

	// Only a flow has this. It is here so that Effects stays comparable.
	deferred []deferredCall
}

func newRecorder(ctx context.Context, prep flow.Preparer, i *flow.Instance, in flow.Input) *recorder {
	return &recorder{ctx: ctx, prep: prep, i: i, in: in, now: flow.Instant(in.Now), over: i.State.Over()}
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

// endStep records how a step or its undo has ended. What an operator decides is no result of the step's work.
func (r *recorder) endStep(name string, direction flow.Direction, result flow.Result, text string) {
	if r.in.Action != nil {
		return
	}
	step := stepBase(name)
	if direction == flow.Undo {
		step += flow.UndoSuffix
	}
	r.fx.Ended = append(r.fx.Ended, flow.StepEnd{Step: step, Result: result, Text: text})
}

// endByReply records that the reply in the input ends a step or its undo.
func (r *recorder) endByReply(text string) {
	if r.in.Reply != nil {
		r.endStep(r.in.Origin.Step, r.in.Origin.Direction, r.in.Reply.StepResult(), text)
	}
}

// failure returns the result of a step that is given up after the failure in the input.
func (r *recorder) failure() flow.Result {
	if r.in.Reply != nil && r.in.Reply.StepResult() == flow.StepTimedOut {
		return flow.StepTimedOut
	}
	return flow.StepFailed
}

// addCommand prepares and records a new command. It returns a description such as "TakePayment to 42".
func (r *recorder) addCommand(c flow.Command, to string, payload any) (string, error) {
	if err := r.prepare(&c, to, payload); err != nil {
		return "", err
	}
	r.fx.Commands = append(r.fx.Commands, c)
	return describeCommand(payloadName(payload), to), nil
}

// prepare gives a command its ID and contents.
func (r *recorder) prepare(c *flow.Command, to string, payload any) error {
	c.ID = flow.CommandID(r.i.Ref, c.Step, c.Direction, c.Intent)
	prepared, err := r.prep.Prepare(r.ctx, to, payload)
	if err != nil {
		return fmt.Errorf("saga: %s: prepare %T of %q: %w", r.i.Ref, payload, c.Step, err)
	}
	c.Type, c.Target, c.ContentType, c.Data, c.Payload = prepared.Type, prepared.Target, prepared.ContentType, prepared.Data, prepared.Payload
	c.CallsOut = prepared.CallsOut
	return nil
}

// resend records that a step's latest command or undo is to be sent again, with the same ID and payload.
func (r *recorder) resend(s *flow.Step, direction flow.Direction, retry flow.Retry) {
	c := flow.Command{Step: flow.CommandName(s.Name), Direction: direction, Intent: s.Intent, Again: true, Retry: retry}
	if direction == flow.Undo {
		c.Intent, c.Undoes = s.UndoIntent, flow.CommandID(r.i.Ref, s.Name, flow.Do, s.Undoes)
	}
	c.ID = flow.CommandID(r.i.Ref, s.Name, direction, c.Intent)
	r.fx.Commands = append(r.fx.Commands, c)
	r.note("sent again", s.Name, s.Sent)
}

// rerun records that a step's latest command or undo, which has a result, is to run again with the same ID and payload.
func (r *recorder) rerun(s *flow.Step, direction flow.Direction, retry flow.Retry) {
	r.resend(s, direction, retry)
	r.fx.Commands[len(r.fx.Commands)-1].Rerun = true
	s.State = flow.Waiting
	if direction == flow.Undo {
		s.State = flow.Undoing
	}
	s.SentAt = r.now
	s.EndedAt = time.Time{}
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

func (r *recorder) cancelRetries(s *flow.Step) {
	if s.Attempts > 0 {
		r.cancelTimers(s.Name + flow.RetryTimer)
	}
	if s.UndoAttempts > 0 || s.ReplacesUndo() {
		r.cancelTimers(s.Name + flow.UndoTimer)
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

func (r *recorder) actionError(step, reason, remedy string) error {
	return &ActionError{
		Action: r.in.Action.Name, Saga: r.i.Saga, Key: r.i.Key, Run: r.i.Run, Step: step, Reason: reason, Remedy: remedy,
	}
}

func (r *recorder) noteAction(step, text string) { r.note("action", step, r.in.Action.Name+": "+text) }

// markStuck records that a step needs an operator, and why.
func (r *recorder) markStuck(step, reason, text string) {
	r.i.Extra[flow.StuckExtra+step] = reason + "\n" + text
	r.note("stuck", step, reason+": "+text)
}

// report makes the instance stuck at a step that has no command. An operator's answer removes the step.
func (r *recorder) report(step, text string) {
	if r.i.Step(step) == nil {
		r.i.Steps = append(r.i.Steps, flow.Step{Name: step, BeganAt: r.now})
	}
	r.markStuck(step, flow.DeadLetter, text)
}

// attemptsUsed returns how many attempts the failure in the input counts as.
func (r *recorder) attemptsUsed() int {
	if r.in.Reply == nil {
		return 1
	}
	return max(1, r.in.Reply.Attempts)
}

// failedPermanently reports whether the input is a refusal, or a failure that retries cannot fix.
func (r *recorder) failedPermanently() bool {
	reply := r.in.Reply
	return reply != nil && (reply.State == flow.ReplyRefused || reply.State == flow.ReplyFailed && reply.Code == flow.CodePermanent)
}

// hasAttempts reports whether the input and a policy allow another attempt after the given number of failures.
func (r *recorder) hasAttempts(policy Retry, failed int) bool {
	return !r.failedPermanently() && (policy.Forever || failed < max(1, policy.Attempts))
}

// failingLimit is how long a command without an attempt limit may keep failing before it is reported as stuck.
const failingLimit = 10 * time.Minute

// retryIndefinitely schedules the next attempt of a failed command that has no attempt limit. After failingLimit, it
// also marks the step as stuck. A permanent failure is not retried, and makes the step stuck at once.
func (r *recorder) retryIndefinitely(s *flow.Step, direction flow.Direction, text, timerDescription string) {
	s.Attempts++
	keepKey(s)
	if r.failedPermanently() {
		r.endByReply(text)
		s.State, s.Text = flow.Refused, text
		r.note("failed", s.Name, text)
		r.markStuck(s.Name, flow.DeadLetter, text)
		return
	}
	s.State, s.Text = flow.RetryLater, text
	wait := retryDelay(Retry{}, s.Attempts, flow.CommandID(r.i.Ref, s.Name, direction, s.Intent))
	r.setTimer(flow.Timer{Name: s.Name + flow.RetryTimer, After: wait, Description: timerDescription})
	r.note("failed", s.Name, text)
	r.note("retry", s.Name, fmt.Sprintf("attempt %d follows in %v", s.Attempts+1, wait))
	if !isStuck(r.i, s) && (Retry{}).policy().Exhausted(s.Attempts) && r.now.Sub(s.BeganAt) >= failingLimit {
		r.markStuck(s.Name, flow.DeadLetter, "it keeps failing and is still being retried: "+s.Text)
	}
}

func isStuck(i *flow.Instance, s *flow.Step) bool { return i.Extra[flow.StuckExtra+s.Name] != "" }

func (r *recorder) clearStuck(step string) { delete(r.i.Extra, flow.StuckExtra+step) }

func (r *recorder) updateStuck() {
	r.i.Reopened = r.i.Reopened || r.over && !r.i.State.Over()
	r.i.DateFailures(r.now)
	r.i.UpdateStuck(r.in, r.fx)
}

// replyText formats a reply as "state (code): reason". [flow.RefusalOf] decodes this stored text.
func replyText(r *flow.Reply) string {
	text := string(r.State)
	if r.Code != "" {
		text += " (" + r.Code + ")"
	}
	if r.Reason != "" {
		text += ": " + r.Reason
	}
	return text
}

// payloadName returns the name of a payload's Go type, for display.
func payloadName(payload any) string {
	if payload == nil {
		return "nothing"
	}
	return reflect.TypeOf(payload).Name()
}

func describeCommand(name, to string) string {
	if to == "" {
		return name
	}
	return name + flow.SentTo + to
}

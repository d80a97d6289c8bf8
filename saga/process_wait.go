package saga

import (
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// untilTimer is the suffix of the timer that ends a pause. It is stored.
const untilTimer = "/until"

// Wait returns the Do of a step that sends nothing, and waits for one of its Succeeded or Refused events:
//
//	{Name: "review", Do: saga.Wait[Order](), Succeeded: answers{saga.OnKey(byOrder, Order.approved)},
//		Earlier: saga.IgnoreEarlier, Deadline: 48 * time.Hour, NothingToUndo: "only waits"}
//
// The step needs a Deadline, and its answers must be matched with [OnKey]. An answer that arrives before the step starts
// is kept for it. [Step.Earlier] says whether that includes an answer from before the start of the instance.
//
// At the deadline, the saga compensates. The step's Undo is sent only if it has succeeded, however late: for example, to
// return a bank transfer. After the pivot, a missed deadline makes the instance stuck until the event arrives.
func Wait[S any]() Command[S] { return Command[S]{kind: flow.KindWait} }

// EarlierAnswers is the type of [Step.Earlier], and the argument of [Key.Earlier].
type EarlierAnswers int

const (
	// CountEarlier suits a key that names one piece of work, such as an order whose payment may be recorded first. The
	// first instance of a key takes a success or refusal from before its start event, in whatever stream. Such an answer
	// is kept for a day, and is reported as dropped if no instance starts by then. A later instance of the key is stuck
	// at such an answer, which may have been meant for the one before.
	CountEarlier EarlierAnswers = iota + 1
	// IgnoreEarlier suits a key that has a past, such as an account whose old payments settle no new debt. Only the
	// answers that follow the start event count.
	IgnoreEarlier
)

// treatment returns what the runtime does with an earlier answer.
func (e EarlierAnswers) treatment() flow.Earlier {
	switch e {
	case CountEarlier:
		return flow.EarlierCounted
	case IgnoreEarlier:
		return flow.EarlierIgnored
	}
	return flow.EarlierHeld
}

// Until returns the Do of a step that pauses until the time that f returns. f is called when the step starts, and must
// be pure: derive the time from an event. If the time is zero or has passed, the step does not pause. The zero
// time plus a duration fails the reaction.
//
// The step needs no Undo. A request to cancel that was recorded before the time takes effect before the next step starts,
// even if the saga is behind or the request is a dead letter.
func Until[S any](f func(S) time.Time) Command[S] { return Command[S]{kind: flow.KindUntil, until: f} }

// onlyWaits reports whether the step is a [Wait] or an [Until].
func (s *stepPlan) onlyWaits() bool { return s.does == flow.KindWait || s.does == flow.KindUntil }

// AwaitsEvents implements [flow.EventAwaiter] for the deadline of a [Wait], and the end of a pause that can be cancelled.
func (m *processMachine) AwaitsEvents(timer string) bool {
	name, pause := strings.CutSuffix(timer, untilTimer)
	if !pause {
		name = strings.TrimSuffix(timer, deadlineTimer)
	}
	step := m.declared(name)
	return step != nil && (step.does == flow.KindWait || pause && !step.afterPivot && len(m.cancelOn) > 0)
}

// startWait starts a step that waits for an event.
func (t *transition) startWait(step *stepPlan) {
	t.note("waiting", step.name, "for "+answerNames(step, succeeded))
	t.setDeadline(step)
}

// startPause starts a step that waits for a time.
func (t *transition) startPause(step *stepPlan, s *flow.Step) {
	until := step.send.until(t.i.Data)
	if !until.IsZero() { // the zero time itself declares that there is no pause
		t.checkTime(until, "Until", step)
	}
	s.Until = flow.Instant(until)
	timer := flow.Timer{Name: step.name + untilTimer, Description: "ends the pause " + step.name}
	switch {
	case s.Until.After(t.now):
		timer.From = s.Until
	case s.Until.IsZero() || step.afterPivot || len(t.m.cancelOn) == 0:
		t.markDone(step, s, "its time had passed")
		return
	}
	// A timer that is already due still waits for the unread events, among which may be a request to cancel.
	t.note("waiting", step.name, "until "+s.Until.Format(time.RFC3339))
	t.setTimer(timer)
}

// onWaitDeadline handles the expired deadline of a step that waits for an event. text describes the deadline.
func (t *transition) onWaitDeadline(step *stepPlan, s *flow.Step, text string) error {
	if !step.afterPivot {
		t.missDeadline(step, s, text)
		return t.compensate("")
	}
	t.markStuck(s.Name, flow.ReplyOverdue, text)
	return nil
}

// retryWait gives a step that has missed its deadline a new one.
func (t *transition) retryWait(step *stepPlan, s *flow.Step) {
	t.noteAction(s.Name, "waiting again")
	t.clearStuck(s.Name)
	s.Text, s.BeganAt = "", t.now
	t.startWait(step)
}

// abandonWait ends a step that is still waiting when compensation starts. Nothing has happened that needs an undo.
func (t *transition) abandonWait(step *stepPlan, s *flow.Step) {
	s.State, s.EndedAt = flow.Undone, t.now
	t.closeStep(step, s)
	t.note("undone", s.Name, "nothing to undo: it was still waiting")
}

// describeOnlyWait describes what a [Wait] or an [Until] is waiting for.
func describeOnlyWait(step *stepPlan, s *flow.Step) string {
	if step.kind == flow.KindUntil {
		return "the end of " + s.Name + " (" + s.Until.Format(time.RFC3339) + ")"
	}
	return "an answer to " + s.Name + " (" + answerNames(step, succeeded) + ")"
}

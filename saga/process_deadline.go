package saga

import (
	"time"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// expiredExtra plus the name of a step holds the time of its DeadlineAt in Instance.Extra, if that had passed when the step
// started. It is stored.
const expiredExtra = "expired:"

func (s *stepPlan) hasDeadline() bool { return s.deadline > 0 || s.deadlineAt != nil }

// deadlineLabel describes how long the step may take.
func (s *stepPlan) deadlineLabel() string {
	if s.deadlineAt != nil {
		return "the time of its deadline"
	}
	return s.deadline.String()
}

func (t *transition) setDeadline(step *stepPlan) {
	if !step.hasDeadline() {
		return
	}
	timer := flow.Timer{Name: step.name + deadlineTimer, After: step.deadline, Description: t.describeDeadline(step)}
	if step.deadlineAt != nil {
		// A timer that is due now still waits for the unread events, among which may be the answer.
		if at := t.deadlineOf(step); at.After(t.now) {
			timer.From = at
		} else {
			t.i.Extra[expiredExtra+step.name] = at.Format(time.RFC3339Nano)
		}
	}
	t.setTimer(timer)
}

func (t *transition) deadlineOf(step *stepPlan) time.Time {
	at := step.deadlineAt(t.i.Data)
	t.checkTime(at, "DeadlineAt", step)
	return flow.Instant(at)
}

// describeDeadline says what happens at the deadline of a step.
func (t *transition) describeDeadline(step *stepPlan) string {
	action := "undoes " + step.name
	if step.does == flow.KindWait || !step.undo.isSet() {
		action = "stops waiting for " + step.name
	}
	switch {
	case step.optional:
		return action + ", and leaves it out"
	case step.does == flow.KindWait && step.afterPivot:
		return "reports that " + step.name + " has no answer"
	case step.afterPivot:
		return action + ", then tries it again or reports it"
	}
	return action + ", then " + t.seq.givingUp
}

// retryOverdue handles a step after the pivot that has missed its deadline, and has nothing to undo. A late success still
// completes it, even if the instance is stuck by then.
func (t *transition) retryOverdue(step *stepPlan, s *flow.Step) {
	keepKey(s)
	if t.hasAttempts(step.retry, s.Attempts) {
		t.scheduleRetry(step, s)
		return
	}
	t.reportEnd(s, deadlineResult(step, s), s.Text)
	s.State, s.EndedAt = flow.Refused, t.now
	t.closeStep(step, s)
	t.markStuck(s.Name, flow.ReplyOverdue, s.Text)
}

// startsTooLate reports whether the DeadlineAt of a step has already passed.
func (t *transition) startsTooLate(step *stepPlan) bool {
	return step.deadlineAt != nil && !t.deadlineOf(step).After(t.now)
}

// missAtStart ends a step that starts too late. Its command is not sent, because it would race with the timer. The caller
// advances the instance.
func (t *transition) missAtStart(step *stepPlan, s *flow.Step) error {
	text := flow.DeadlinePrefix + step.deadlineLabel()
	t.recordDeadline(step, text)
	t.reportEnd(s, flow.StepRefused, text) // no participant is at fault
	s.State = flow.Undone
	s.Text = text
	s.EndedAt = t.now
	t.note("undone", s.Name, "nothing to undo: its deadline had passed before it started")
	return t.goOnWithout(step, s)
}

// goOnWithout leaves out a step that has missed its deadline before it started, or else compensates.
func (t *transition) goOnWithout(step *stepPlan, s *flow.Step) error {
	if !step.optional {
		t.blame(flow.Blame{Outcome: flow.OutcomeRefusal, Step: step.name, Code: CodeDeadline})
		return t.compensate("")
	}
	t.i.LeaveOut(s.Name, flow.Omission{TimedOut: true})
	t.note(flow.LeftOutEntry, s.Name, "it missed its deadline")
	t.foldOverdue(step)
	return nil
}

// hasOverdueSuccess reports whether a step has an early success that was recorded after its DeadlineAt. That must not
// count only because the step starts late. It drops any other early answer from after that time. After the pivot, a step
// that is not optional takes its answer at any time.
//
// An answer that is here before the deadline is in time, even if the store's clock is ahead of the saga's.
func (t *transition) hasOverdueSuccess(step *stepPlan) (bool, error) {
	if !t.startsTooLate(step) || step.afterPivot && !step.optional {
		return false, nil
	}
	text, ok := t.i.Extra[earlyExtra+step.name]
	if !ok {
		return false, nil
	}
	part, err := t.earlyAnswer(step, text)
	if err != nil || !part.Event.RecordedAt.After(t.deadlineOf(step)) {
		return false, err
	}
	if step.answers[part.Event.Type].outcome != succeeded {
		t.dropEarly(step, "it was recorded after its deadline")
		return false, nil
	}
	return true, nil
}

// undoOverdueSuccess lets a step miss its deadline, and treats its early success as a late one. The caller advances the
// instance.
func (t *transition) undoOverdueSuccess(step *stepPlan, s *flow.Step) error {
	s.Text = flow.DeadlinePrefix + step.deadlineLabel()
	t.recordDeadline(step, s.Text)
	t.reportEnd(s, flow.StepRefused, s.Text)
	t.note("late", s.Name, "its early answer was recorded after its deadline")
	var err error
	switch answer := t.i.Extra[earlyExtra+s.Name]; {
	case !step.optional:
		s.State, s.Place = flow.Done, t.nextPlace()
		_, _, err = t.takeEarly(step)
	case step.undo.isSet(): // only the undo sees the answer
		t.i.Extra[lateEventKey(s.Name, 0)] = answer
		s.State = flow.Undone
		err = t.sendUndo(step, s, true)
	default:
		s.State, s.EndedAt = flow.Undone, t.now
	}
	if err != nil {
		return err
	}
	delete(t.i.Extra, earlyExtra+s.Name)
	return t.goOnWithout(step, s)
}

// fireOvertaken lets a step miss its DeadlineAt if its answer was recorded after that time, and has arrived before the timer.
// The answer is then a late one, as it would be if the saga were not behind. Pointers to steps are invalid afterwards.
func (t *transition) fireOvertaken(step *stepPlan, s *flow.Step, recordedAt time.Time) error {
	pending := s.State == flow.Waiting || s.State == flow.RetryLater
	if step.deadlineAt == nil || !pending || t.i.State != flow.Running || isStuck(t.i, s) {
		return nil
	}
	at, due := t.i.Overdue[s.Name+deadlineTimer]
	if expired, err := time.Parse(time.RFC3339Nano, t.i.Extra[expiredExtra+s.Name]); err == nil {
		at, due = expired, true
	}
	if !due || !recordedAt.After(at) {
		return nil
	}
	t.cancelTimers(s.Name + deadlineTimer)
	return t.onDeadline(step, s)
}

// repliesForStep reports whether the input reply can decide a step. The success of a command does not if the step awaits
// an event, which may have been recorded in time.
func (t *transition) repliesForStep(step *stepPlan, s *flow.Step) bool {
	if t.in.Reply.State == flow.ReplyDone {
		return step.succeedsOnReply
	}
	return t.in.Origin.Intent == s.Intent && !t.in.Reply.Late()
}

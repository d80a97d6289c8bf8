package saga

import (
	"time"

	"github.com/daybook-go/daybook/internal/flow"
)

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
		}
	}
	t.setTimer(timer)
}

func (t *transition) deadlineOf(step *stepPlan) time.Time {
	return flow.Instant(step.deadlineAt(t.i.Data))
}

// describeDeadline says what happens at the deadline of a step.
func (t *transition) describeDeadline(step *stepPlan) string {
	switch {
	case step.does == flow.KindWait && step.optional:
		return "stops waiting for " + step.name + ", and leaves it out"
	case step.optional:
		return "undoes " + step.name + ", and leaves it out"
	case step.does == flow.KindWait && step.afterPivot:
		return "reports that " + step.name + " has no answer"
	case step.does == flow.KindWait:
		return "stops waiting for " + step.name + ", then " + t.seq.givingUp
	case step.afterPivot:
		return "undoes " + step.name + ", then tries it again or reports it"
	}
	return "undoes " + step.name + ", then " + t.seq.givingUp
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
	s.State, s.Text, s.EndedAt = flow.Undone, text, t.now
	t.note("undone", s.Name, "nothing to undo: its deadline had passed before it started")
	if !step.optional {
		t.blame(flow.Blame{Outcome: flow.OutcomeRefusal, Step: step.name, Code: CodeDeadline})
		return t.compensate("")
	}
	t.i.LeaveOut(s.Name, flow.Omission{TimedOut: true})
	t.note(flow.LeftOutEntry, s.Name, "it missed its deadline")
	t.foldOverdue(step)
	return nil
}

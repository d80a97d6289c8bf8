package saga

import (
	"fmt"
	"strings"

	"github.com/daybook-go/daybook/internal/flow"
)

// onTimer handles a timer that has fired. It ignores a timer that does not match the step's current state.
func (t *transition) onTimer() error {
	slash := strings.LastIndexByte(t.in.Timer, '/')
	if slash < 0 || t.i.State.Over() {
		t.fx.Ignored++
		return nil
	}
	name, suffix := t.in.Timer[:slash], t.in.Timer[slash:]
	s, step := t.i.Step(name), t.m.byName[name]
	if step == nil && s != nil && suffix == flow.RetryTimer && s.State == flow.RetryLater {
		return t.sendFinal(s)
	}
	if s == nil || step == nil {
		t.fx.Ignored++
		return nil
	}
	switch {
	case suffix == flow.RetryTimer && s.State == flow.RetryLater && t.i.State == flow.Running:
		return t.sendDo(step, s, step.afterPivot)
	case suffix == flow.UndoTimer && s.State == flow.UndoLater:
		return t.sendUndo(step, s, false)
	case suffix == undoDeadlineTimer && (s.State == flow.Undoing || s.State == flow.UndoLater):
		t.note("timer", name, "the undo missed its deadline")
		t.markStuck(name, flow.ReplyOverdue, fmt.Sprintf("not confirmed as undone within %v", t.m.undoDeadline))
		return nil
	case suffix == deadlineTimer && t.i.State == flow.Running:
		return t.onDeadline(step, s)
	}
	t.fx.Ignored++
	return nil
}

// onDeadline handles a step's expired deadline, which makes its outcome unknown.
func (t *transition) onDeadline(step *stepPlan, s *flow.Step) error {
	text := fmt.Sprintf("no outcome within %v", step.deadline)
	switch s.State {
	case flow.Waiting, flow.RetryLater:
	case flow.Undoing, flow.UndoLater, flow.UndoFailed:
		if step.afterPivot {
			t.fx.Ignored++
			return nil // the step will be retried with a new deadline
		}
		t.note("timer", step.name, text)
		return t.compensate("")
	default:
		t.fx.Ignored++
		return nil
	}
	t.note("timer", step.name, text)
	s.Text = text
	if !step.afterPivot {
		if s.State == flow.RetryLater && undoSent(s) {
			return t.compensate("")
		}
		return t.compensate(step.name)
	}
	if s.State == flow.RetryLater {
		return t.sendDo(step, s, true)
	}
	s.Attempts++
	if s.Again = step.mayRetry(s.Attempts); !s.Again {
		t.i.Extra[reasonExtra+step.name] = flow.ReplyOverdue
	}
	return t.sendUndo(step, s, true) // validation ensures that a step with a deadline has an undo
}

func (m *processMachine) HasDeadline(s *flow.Step) bool {
	step := m.byName[s.Name] // nil for the final command
	return step != nil && (s.State == flow.Undoing || step.deadline > 0)
}

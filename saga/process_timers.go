package saga

import (
	"fmt"
	"strings"

	"github.com/daybook-go/daybook/internal/flow"
)

// onTimer handles a timer that has fired. It ignores a timer that does not match the step's current state.
func (c *transition) onTimer() error {
	slash := strings.LastIndexByte(c.in.Timer, '/')
	if slash < 0 || c.i.State.Over() {
		c.fx.Ignored++
		return nil
	}
	name, suffix := c.in.Timer[:slash], c.in.Timer[slash:]
	s, step := c.i.Step(name), c.m.byName[name]
	if step == nil && s != nil && suffix == flow.RetryTimer && s.State == flow.RetryLater {
		return c.sendFinal(s)
	}
	if s == nil || step == nil {
		c.fx.Ignored++
		return nil
	}
	switch {
	case suffix == flow.RetryTimer && s.State == flow.RetryLater && c.i.State == flow.Running:
		return c.sendDo(step, s, step.afterPivot)
	case suffix == flow.UndoTimer && s.State == flow.UndoLater:
		return c.sendUndo(step, s, false)
	case suffix == undoDeadlineTimer && (s.State == flow.Undoing || s.State == flow.UndoLater):
		c.note("timer", name, "the undo missed its deadline")
		c.markStuck(name, flow.ReplyOverdue, fmt.Sprintf("not confirmed as undone within %v", c.m.undoDeadline))
		return nil
	case suffix == deadlineTimer && c.i.State == flow.Running:
		return c.onDeadline(step, s)
	}
	c.fx.Ignored++
	return nil
}

// onDeadline handles a step's expired deadline, which makes its outcome unknown.
func (c *transition) onDeadline(step *stepPlan, s *flow.Step) error {
	text := fmt.Sprintf("no outcome within %v", step.deadline)
	switch s.State {
	case flow.Waiting, flow.RetryLater:
	case flow.Undoing, flow.UndoLater, flow.UndoFailed:
		if step.afterPivot {
			c.fx.Ignored++
			return nil // the step will be retried with a new deadline
		}
		c.note("timer", step.name, text)
		return c.compensate("")
	default:
		c.fx.Ignored++
		return nil
	}
	c.note("timer", step.name, text)
	s.Text = text
	if !step.afterPivot {
		if s.State == flow.RetryLater && undoSent(s) {
			return c.compensate("")
		}
		return c.compensate(step.name)
	}
	if s.State == flow.RetryLater {
		return c.sendDo(step, s, true)
	}
	s.Attempts++
	if s.Again = step.mayRetry(s.Attempts); !s.Again {
		c.i.Extra[reasonExtra+step.name] = flow.ReplyOverdue
	}
	return c.sendUndo(step, s, true) // validation ensures that a step with a deadline has an undo
}

func (m *processMachine) HasDeadline(s *flow.Step) bool {
	step := m.byName[s.Name] // nil for the final command
	return step != nil && (s.State == flow.Undoing || step.deadline > 0)
}

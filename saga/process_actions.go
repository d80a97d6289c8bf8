package saga

import (
	"fmt"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/flow"
)

// onAction applies an operator's action.
func (c *transition) onAction() error {
	if err := c.checkAudit(); err != nil {
		return err
	}
	a := c.in.Action
	if a.Name == flow.ActionCancel {
		return c.onCancel()
	}
	if c.i.State.Over() {
		return c.actionError(a.Step, "the instance is "+string(c.i.State), "no action is needed")
	}
	var eligible func(*flow.Step) bool
	switch a.Name {
	case flow.ActionRetry:
		eligible = c.canRetry
	case flow.ActionAnswer:
		eligible = c.canAnswer
	case flow.ActionMark:
		eligible = func(s *flow.Step) bool {
			return c.m.byName[s.Name] != nil &&
				(s.State == flow.Undoing || s.State == flow.UndoLater || s.State == flow.UndoFailed)
		}
	default:
		return c.actionError(a.Step, "unknown action", "use retry, answer, cancel or mark")
	}
	s, err := c.selectStep(eligible)
	if err != nil {
		return err
	}
	step := c.m.byName[s.Name] // nil for the final command
	switch {
	case a.Name == flow.ActionRetry && step == nil:
		return c.retryFinal(s)
	case a.Name == flow.ActionRetry:
		return c.retryStep(step, s)
	case a.Name == flow.ActionMark:
		s.Marked = true
		c.noteAction(s.Name, "marked as undone")
		delete(c.i.Extra, lateExtra+s.Name)
		return c.onUndone(step, s, "by hand")
	case step == nil:
		if a.Refuse || a.Event != nil {
			return c.actionError(s.Name, "the final command has no answers", "answer it as succeeded without an event, or retry it")
		}
		s.Marked = true
		c.noteAction(s.Name, "marked as executed")
		c.completeFinal(s, "by hand")
		return nil
	}
	return c.answerStep(step, s)
}

// selectStep returns the step that the action names. If it names none, exactly one step must be eligible.
func (c *transition) selectStep(eligible func(*flow.Step) bool) (*flow.Step, error) {
	var found *flow.Step
	var names []string
	for n := range c.i.Steps {
		if s := &c.i.Steps[n]; eligible(s) {
			found, names = s, append(names, s.Name)
		}
	}
	named := c.in.Action.Step
	remedy := "check what the instance is waiting for"
	if len(names) > 0 {
		remedy = "name one of " + strings.Join(names, ", ")
	}
	if named == "" {
		if len(names) != 1 {
			return nil, c.actionError("", fmt.Sprintf("the action applies to %d steps", len(names)), remedy)
		}
		return found, nil
	}
	s := c.i.Step(named)
	switch {
	case s == nil:
		return nil, c.actionError(named, "the step has not started", remedy)
	case !eligible(s):
		return nil, c.actionError(named, fmt.Sprintf("the step is %s, and the instance is %s", s.State, c.i.State), remedy)
	}
	return s, nil
}

func (c *transition) canRetry(s *flow.Step) bool {
	if c.m.byName[s.Name] == nil && !isFinalStep(s.Name) {
		return false
	}
	switch s.State {
	case flow.Undoing, flow.UndoLater, flow.UndoFailed:
		return true
	case flow.Waiting, flow.RetryLater:
		return isFinalStep(s.Name) || c.i.State == flow.Running
	case flow.Refused, flow.Undone:
		return isStuck(c.i, s)
	}
	return false
}

func (c *transition) canAnswer(s *flow.Step) bool {
	if isFinalStep(s.Name) {
		return s.State != flow.Done
	}
	if c.m.byName[s.Name] == nil || c.i.State != flow.Running {
		return false
	}
	return s.State == flow.Waiting || s.State == flow.RetryLater || isStuck(c.i, s) && (s.State == flow.Refused || s.State == flow.Undone)
}

func (c *transition) retryStep(step *stepPlan, s *flow.Step) error {
	switch s.State {
	case flow.Waiting:
		if s.Intent == 0 {
			return c.actionError(s.Name, "its command has not been sent", "wait for its answer")
		}
		c.noteAction(s.Name, "resending the command")
		c.resend(s, flow.Do)
		return nil
	case flow.RetryLater:
		c.noteAction(s.Name, "retrying the step now")
		return c.sendDo(step, s, step.afterPivot)
	case flow.Undoing:
		c.noteAction(s.Name, "resending the undo")
		c.resend(s, flow.Undo)
		c.clearStuck(s.Name)
		c.setUndoDeadline(s)
		return nil
	case flow.UndoLater, flow.UndoFailed:
		c.noteAction(s.Name, "retrying the undo now")
		c.clearStuck(s.Name)
		return c.sendUndo(step, s, true)
	}
	c.noteAction(s.Name, "restarting the step")
	c.clearStuck(s.Name)
	s.Attempts, s.EndedAt = 0, time.Time{}
	return c.sendDo(step, s, true)
}

func (c *transition) retryFinal(s *flow.Step) error {
	c.clearStuck(s.Name)
	if s.State == flow.Waiting {
		c.noteAction(s.Name, "resending the final command")
		c.resend(s, flow.End)
		return nil
	}
	c.noteAction(s.Name, "retrying the final command now")
	return c.sendFinal(s)
}

// answerStep applies the outcome that an operator gives for a step.
func (c *transition) answerStep(step *stepPlan, s *flow.Step) error {
	a := c.in.Action
	want := succeeded
	if a.Refuse {
		want = refused
	}
	if a.Refuse && step.afterPivot {
		return c.actionError(s.Name, "a step after the pivot cannot be refused", "answer it as succeeded, or retry it")
	}
	text := "by hand"
	if e := a.Event; e != nil {
		answer, ok := step.answers[e.Type]
		if !ok || answer.outcome != want {
			return c.actionError(s.Name, fmt.Sprintf("the step does not declare %q for this outcome", e.Type), "pass a declared event, or none")
		}
		payload := c.in.Payload
		if payload == nil {
			var err error
			if payload, err = c.m.Decode(*e); err != nil {
				return c.actionError(s.Name, "the event cannot be read: "+err.Error(), "pass an event that the catalog can decode")
			}
		}
		var err error
		if c.i.Data, err = answer.fold(c.i.Data, payload, e); err != nil {
			return err
		}
		text = e.Type + ", by hand"
	}
	s.Marked = true
	if a.Refuse {
		c.noteAction(s.Name, "marked as refused")
		return c.refuse(step, s, text)
	}
	c.noteAction(s.Name, "marked as done")
	return c.succeed(step, s, text)
}

// onCancel starts compensation at an operator's request.
func (c *transition) onCancel() error {
	if step, reason, remedy := c.m.cancelObstacle(c.i); reason != "" {
		return c.actionError(step, reason, remedy)
	}
	c.noteAction("", "compensating all steps")
	return c.compensate("")
}

// cancelObstacle returns why an instance cannot be cancelled, and a remedy. The reason is empty if it can be cancelled.
func (m *processMachine) cancelObstacle(i *flow.Instance) (step, reason, remedy string) {
	if i.State != flow.Running {
		return "", "the instance is " + string(i.State), "nothing is left to cancel"
	}
	if i.Step(string(flow.Completed)) != nil {
		return "", "all steps are done", "wait for the instance to complete"
	}
	for n := range i.Steps {
		s := &i.Steps[n]
		step := m.byName[s.Name]
		if step != nil && (step.afterPivot || step.pivot && (s.State == flow.Done || s.State == flow.Skipped)) {
			return "", fmt.Sprintf("the pivot %q is done, so the saga cannot compensate", m.pivot.name), "retry or answer the pending step"
		}
		if step == nil || !step.pivot || step.undo.isSet() || step.nothingToUndo != "" {
			continue
		}
		switch s.State {
		case flow.Waiting:
			return s.Name, "the pivot's command was sent and cannot be undone", "wait for its outcome, or answer it"
		case flow.Refused: // a real refusal would have started compensation, so the command failed with an unknown outcome
			return s.Name, "the pivot's outcome is unknown and it cannot be undone", "answer it with its actual outcome; a refusal starts compensation"
		}
	}
	return "", "", ""
}

func (m *processMachine) Cancellable(i *flow.Instance) bool {
	_, reason, _ := m.cancelObstacle(i)
	return reason == ""
}

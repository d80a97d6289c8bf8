package saga

import (
	"fmt"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// onCancel applies an operator's cancellation.
func (t *transition) onCancel() error {
	if step, reason, remedy := t.m.cancelObstacle(t.i); reason != "" {
		return t.actionError(step, reason, remedy)
	}
	t.noteAction("", "compensating all steps")
	t.blame(flow.Blame{Outcome: flow.OutcomeCancelled, Code: CodeOperator})
	return t.compensate("")
}

// onCancelEvent records a request to cancel, which resolveCancel then answers.
func (t *transition) onCancelEvent(answer answerPlan) error {
	eventType := t.in.Event.Type
	switch {
	case t.i.State == flow.Compensating || t.i.State == flow.Compensated:
		t.ignore("", fmt.Sprintf("%s, when the instance was %s", eventType, t.i.State))
		return nil
	case t.i.Extra[flow.CancelExtra] != "" || t.i.Step(flow.CancelRefusedStep) != nil:
		t.ignore("", eventType+", after an earlier request to cancel")
		return nil
	}
	t.i.Extra[flow.CancelExtra] = eventType
	t.note(flow.CancelEntry, "", eventType)
	return t.fold(answer)
}

// Cancels implements [flow.Canceller].
func (m *processMachine) Cancels(eventType string) bool {
	_, ok := m.cancelOn[eventType]
	return ok
}

// resolveCancel answers a request to cancel, by compensating or with the command CancelRefused. The request stays
// pending while the answer depends on the pivot.
func (t *transition) resolveCancel() error {
	if t.i.Extra[flow.CancelExtra] == "" {
		return nil
	}
	switch {
	case t.i.State == flow.Compensating || t.i.State == flow.Compensated:
		delete(t.i.Extra, flow.CancelExtra)
		return nil
	case t.m.tooLateToCancel(t.i):
		delete(t.i.Extra, flow.CancelExtra)
		return t.refuseCancel()
	case !t.m.Cancellable(t.i):
		return nil
	}
	if happened, err := t.pivotSucceededEarly(); happened || err != nil {
		return err
	}
	t.blame(flow.Blame{Outcome: flow.OutcomeCancelled, Code: t.i.Extra[flow.CancelExtra]})
	delete(t.i.Extra, flow.CancelExtra)
	return t.compensate("")
}

// refuseCancel records that a request came too late, and sends CancelRefused if the process has one.
func (t *transition) refuseCancel() error {
	t.i.Steps = append(t.i.Steps, flow.Step{Name: flow.CancelRefusedStep, BeganAt: t.now})
	s := t.i.Step(flow.CancelRefusedStep)
	if t.m.cancelRefused.isSet() {
		return t.sendFinal(s)
	}
	s.State, s.EndedAt = flow.Done, t.now
	t.note("answered", s.Name, "the request came too late, and there is nobody to tell")
	return nil
}

// pivotSucceededEarly reports whether the success of a pivot that cannot be undone has arrived before its step started.
func (t *transition) pivotSucceededEarly() (bool, error) {
	pivot := t.seq.pivot
	if pivot == nil || pivot.canCompensate() {
		return false, nil
	}
	text, ok := t.i.Extra[earlyExtra+pivot.name]
	if !ok {
		return false, nil
	}
	part, err := t.earlyAnswer(pivot, text)
	return err == nil && pivot.answers[part.Event.Type].outcome == succeeded, err
}

// canCompensate reports whether compensation can pass the step, whatever its outcome.
func (s *stepPlan) canCompensate() bool {
	return s.undo.isSet() || s.nothingToUndo != "" || s.onlyWaits()
}

// tooLateToCancel reports whether the instance has passed its pivot, or has done all its steps.
func (m *processMachine) tooLateToCancel(i *flow.Instance) bool {
	if i.State == flow.Completed || i.State == flow.Running && i.Reopened || isCompleting(i) {
		return true
	}
	if m.root.pivot == nil {
		return false
	}
	s := i.Step(m.root.pivot.name)
	return s != nil && (s.State == flow.Done || s.State == flow.Skipped)
}

// isCompleting reports whether all steps were done before the instance could end.
func isCompleting(i *flow.Instance) bool {
	return i.Step(string(flow.Completed)) != nil || i.Extra[stepsDoneExtra] != ""
}

// owesCancelRefusal reports whether the command CancelRefused was sent and has yet to be executed.
func owesCancelRefusal(i *flow.Instance) bool {
	s := i.Step(flow.CancelRefusedStep)
	return s != nil && s.State != flow.Done
}

// cancelObstacle returns why an instance cannot be cancelled, and a remedy. The reason is empty if it can be cancelled.
func (m *processMachine) cancelObstacle(i *flow.Instance) (step, reason, remedy string) {
	if i.State != flow.Running {
		return "", "the instance is " + string(i.State), "nothing is left to cancel"
	}
	if isCompleting(i) || m.root.pivot == nil && (i.Reopened || i.Step(flow.CancelRefusedStep) != nil) {
		return "", "all steps are done", "wait for the instance to complete"
	}
	if m.root.startsAfterPivot {
		return "", "its first child has a pivot of its own, so the saga cannot compensate", "retry or answer the pending step"
	}
	for n := range i.Steps {
		s := &i.Steps[n]
		step := m.root.declared(s.Name)
		if step != nil && (step.afterPivot || step.pivot && (s.State == flow.Done || s.State == flow.Skipped)) {
			return "", fmt.Sprintf("the pivot %q is done, so the saga cannot compensate", m.root.pivot.name), "retry or answer the pending step"
		}
		if step == nil || !step.pivot || step.canCompensate() {
			continue
		}
		switch {
		case s.State == flow.Waiting, s.State == flow.RetryLater && s.KeyIntent > 0:
			return s.Name, "the pivot's command was sent and cannot be undone", "wait for its outcome, or answer it"
		case s.State == flow.Refused: // a real refusal would have started compensation, so the command failed with an unknown outcome
			return s.Name, "the pivot's outcome is unknown and it cannot be undone", "answer it with its actual outcome; a refusal starts compensation"
		}
	}
	return "", "", ""
}

// OpenPivot implements [flow.PivotFinder].
func (m *processMachine) OpenPivot(i *flow.Instance) string {
	step, _, _ := m.cancelObstacle(i)
	return step
}

func (m *processMachine) Cancellable(i *flow.Instance) bool {
	_, reason, _ := m.cancelObstacle(i)
	return reason == ""
}

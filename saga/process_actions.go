package saga

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

func (t *transition) onAction() error {
	a := t.in.Action
	if a.Name == flow.ActionCancel {
		return t.onCancel()
	}
	if t.i.State.Over() {
		return t.actionError(a.Step, "the instance is "+string(t.i.State), "no action is needed")
	}
	var applies func(*transition, *flow.Step) bool
	switch a.Name {
	case flow.ActionRetry:
		applies = (*transition).canRetry
	case flow.ActionAnswer:
		applies = (*transition).canAnswer
	case flow.ActionMark:
		applies = (*transition).canMark
	default:
		return t.actionError(a.Step, "unknown action", "use retry, answer, cancel or mark")
	}
	eligible := func(s *flow.Step) bool { return s.Kind != flow.KindChild && applies(t.viewOf(s.Name), s) }
	if items := t.selectItems(eligible); len(items) > 0 {
		return t.actOnItems(items, eligible)
	}
	s, err := t.selectStep(eligible)
	if err != nil {
		return err
	}
	return t.actAt(s.Name)
}

// selectItems returns the steps that the action covers if it is meant for several: all that is inside the step, group or
// child that it names, or one step in all children. If it names none, it is meant for several if only the items or
// children of one declared step are eligible. A retry covers all that are eligible. An answer or a mark decides an
// outcome, so it covers only those that are stuck.
func (t *transition) selectItems(eligible func(*flow.Step) bool) (items []string) {
	a := t.in.Action
	chosen := a.Step
	for n := range t.i.Steps {
		s := &t.i.Steps[n]
		if !eligible(s) {
			continue
		}
		chosen = cmp.Or(chosen, stepBase(s.Name))
		switch ofChosen := t.m.nesting.Covers(chosen, s.Name); {
		case !ofChosen && a.Step == "":
			return nil
		case ofChosen && (a.Name == flow.ActionRetry || isStuck(t.i, s)):
			items = append(items, s.Name)
		}
	}
	return items
}

func (t *transition) actOnItems(items []string, eligible func(*flow.Step) bool) error {
	if a := t.in.Action; a.Event != nil && len(items) > 1 {
		return t.actionError(a.Step, "an event or a result answers only one item", "name an item, such as "+items[0])
	}
	for _, name := range items {
		s := t.i.Step(name)
		if !eligible(s) { // the action on an earlier item has changed the instance
			continue
		}
		if err := t.actAt(name); err != nil {
			return err
		}
	}
	return nil
}

func (t *transition) actAt(name string) error {
	return t.at(name, func(c *transition) error { return c.act(c.i.Step(name)) })
}

// act applies the action to a step that is eligible for it.
func (t *transition) act(s *flow.Step) error {
	a := t.in.Action
	if isLateReport(*s) {
		return t.dismissLate(s.Name)
	}
	if t.hasInvalidItems(s) {
		return t.onInvalidItemsAction(t.seq.withEach(s.Name), s)
	}
	step := t.seq.plan(s.Name) // nil for the final command
	switch {
	case a.Name == flow.ActionRetry && step == nil:
		return t.retryFinal(s)
	case a.Name == flow.ActionRetry:
		return t.retryStep(step, s)
	case a.Name == flow.ActionMark:
		s.Marked = true
		t.noteAction(s.Name, "marked as undone")
		delete(t.i.Extra, lateExtra+s.Name)
		return t.onUndone(step, s, "by hand")
	case step == nil:
		if a.Refuse || a.Event != nil {
			return t.actionError(s.Name, "the final command has no answers", "answer it as succeeded without an event, or retry it")
		}
		s.Marked = true
		t.noteAction(s.Name, "marked as executed")
		return t.completeFinal(s, "by hand")
	}
	return t.answerStep(step, s)
}

// selectStep returns the step that the action names. If it names none, exactly one step must be eligible.
func (t *transition) selectStep(eligible func(*flow.Step) bool) (*flow.Step, error) {
	var found *flow.Step
	var names []string
	for n := range t.i.Steps {
		if s := &t.i.Steps[n]; eligible(s) {
			found, names = s, append(names, s.Name)
		}
	}
	const maxNames = 10
	named := t.in.Action.Step
	remedy := "check what the instance is waiting for"
	if len(names) > 0 {
		remedy = "name one of " + strings.Join(names[:min(len(names), maxNames)], ", ")
	}
	if len(names) > maxNames {
		remedy += fmt.Sprintf(" and %d more", len(names)-maxNames)
	}
	if named == "" {
		if len(names) != 1 {
			return nil, t.actionError("", fmt.Sprintf("the action applies to %d steps", len(names)), remedy)
		}
		return found, nil
	}
	s := t.i.Step(named)
	inside := func(other flow.Step) bool { return t.m.nesting.Covers(named, other.Name) }
	switch {
	case (s == nil || s.Kind == flow.KindChild) && slices.ContainsFunc(t.i.Steps, inside):
		return nil, t.actionError(named, "it stands for several steps, and none of them is stuck in a way that this action resolves", remedy)
	case s == nil:
		return nil, t.actionError(named, "the step has not started", remedy)
	case !eligible(s):
		return nil, t.actionError(named, fmt.Sprintf("the step is %s, and the instance is %s", s.State, t.i.State), remedy)
	}
	return s, nil
}

func (t *transition) canRetry(s *flow.Step) bool {
	step := t.seq.declared(s.Name)
	if step == nil && !flow.IsFinalStep(s.Name) {
		return t.hasInvalidItems(s)
	}
	if step != nil && step.onlyWaits() && s.State == flow.Waiting {
		return isStuck(t.i, s)
	}
	switch s.State {
	case flow.Undoing, flow.UndoLater, flow.UndoFailed:
		return true
	case flow.Waiting, flow.RetryLater:
		return flow.IsFinalStep(s.Name) || t.i.State == flow.Running
	case flow.Refused, flow.Undone:
		return isStuck(t.i, s)
	}
	return false
}

func (t *transition) canAnswer(s *flow.Step) bool {
	if flow.IsFinalStep(s.Name) {
		return s.State != flow.Done
	}
	if t.seq.declared(s.Name) == nil || t.i.State != flow.Running {
		return t.hasInvalidItems(s) || isLateReport(*s)
	}
	return s.State == flow.Waiting || s.State == flow.RetryLater || isStuck(t.i, s) && (s.State == flow.Refused || s.State == flow.Undone)
}

func (t *transition) canMark(s *flow.Step) bool {
	return t.seq.declared(s.Name) != nil && undoing(s)
}

func (t *transition) retryStep(step *stepPlan, s *flow.Step) error {
	switch s.State {
	case flow.Waiting:
		if step.does == flow.KindWait {
			t.retryWait(step, s)
			return nil
		}
		if hasLostResult(t.i, step, s) {
			return t.actionError(s.Name, "its command has succeeded, and a retry would repeat its effect", "answer it with the result")
		}
		if isStuck(t.i, s) { // the call has returned an unusable result, which a resend would only repeat
			break
		}
		if s.Intent == 0 {
			return t.actionError(s.Name, "its command has not been sent", "wait for its answer")
		}
		t.noteAction(s.Name, "resending the command")
		t.resend(s, flow.Do, step.retry.remaining(s.Attempts))
		return nil
	case flow.RetryLater:
		t.noteAction(s.Name, "retrying the step now")
		return t.sendDo(step, s, step.renewsDeadline())
	case flow.Undoing:
		t.noteAction(s.Name, "resending the undo")
		t.resend(s, flow.Undo, t.m.undoRetry.remaining(s.UndoAttempts))
		t.clearStuck(s.Name)
		t.setUndoDeadline(s)
		return nil
	case flow.UndoLater, flow.UndoFailed:
		if !step.undo.isSet() { // a pivot that has succeeded late
			return t.actionError(s.Name, "the step has no undo", "reverse its effect by hand, then mark it as undone")
		}
		t.noteAction(s.Name, "retrying the undo now")
		t.clearStuck(s.Name)
		return t.sendUndo(step, s, true)
	}
	t.noteAction(s.Name, "restarting the step")
	t.clearStuck(s.Name)
	s.Attempts, s.EndedAt = 0, time.Time{}
	return t.sendDo(step, s, true)
}

func (t *transition) retryFinal(s *flow.Step) error {
	t.clearStuck(s.Name)
	if s.State == flow.Waiting {
		t.noteAction(s.Name, "resending the final command")
		t.resend(s, flow.End, flow.Retry{})
		return nil
	}
	t.noteAction(s.Name, "retrying the final command now")
	return t.sendFinal(s)
}

// answerStep applies the outcome that an operator gives for a step.
func (t *transition) answerStep(step *stepPlan, s *flow.Step) error {
	a := t.in.Action
	want := succeeded
	if a.Refuse {
		want = refused
	}
	if a.Refuse && step.afterPivot && !step.canLeaveOut() {
		return t.actionError(s.Name, "a step after the pivot cannot be refused", "answer it as succeeded, or retry it")
	}
	if a.Refuse && hasLostResult(t.i, step, s) {
		return t.actionError(s.Name, "its command has succeeded, and a refusal would leave its effect", "answer it with the result, or cancel the instance")
	}
	text := "by hand"
	if e := a.Event; !a.Refuse && lacksResult(step, s) {
		result, err := t.handResult(s.Name, step.send.result)
		if err != nil {
			return err
		}
		t.fx.Result = result
		t.i.Data = step.send.fold(t.i.Data, step.item, result)
		s.Carried = true
	} else if e != nil {
		answer, ok := step.answers[e.Type]
		if !ok || answer.outcome != want {
			remedy := fmt.Sprintf("pass no event, or one of its answers (if it succeeded: %s; if it had no effect: %s)",
				cmp.Or(answerNames(step, succeeded), "none"), cmp.Or(answerNames(step, refused), "none"))
			return t.actionError(s.Name, fmt.Sprintf("the step does not declare %q for this outcome", e.Type), remedy)
		}
		payload := t.in.Payload
		if payload == nil {
			var err error
			if payload, err = t.m.Decode(*e); err != nil {
				return t.actionError(s.Name, "the event cannot be read: "+err.Error(), "pass an event that the catalog can decode")
			}
		}
		named, _, err := t.m.NamedItem(flow.EventPart{Event: e, Payload: payload})
		if err != nil {
			return err
		}
		if answer.key != nil && named != "" && named != s.Name {
			return t.actionError(s.Name, "the event names the item of "+named, "answer that step, or correct the event")
		}
		if t.i.Data, err = answer.fold(t.i.Data, payload, e); err != nil {
			return err
		}
		text = e.Type + ", by hand"
	}
	s.Marked = true
	if a.Refuse {
		s.KeyIntent = 0
		t.noteAction(s.Name, "marked as refused")
		return t.refuse(step, s, text)
	}
	t.noteAction(s.Name, "marked as done")
	return t.succeed(step, s, text)
}

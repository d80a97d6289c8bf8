package saga

import (
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// The codes that OnRefusal and OnItemRefusal get for an optional step or item that is left out although its handler has
// not refused. See [Step.Optional].
const (
	CodeDeadline = flow.CodeDeadline // "missed_deadline"
	CodeOperator = "refused_by_operator"
)

// Prefixes of keys in Instance.Extra. The name of a step that was left out follows each. They are stored.
const (
	// lateEventExtra holds a late success event until the step is undone; see [lateEventKey]. It has the form of an early
	// answer, so that the move of a tenant translates its personal values.
	lateEventExtra = earlyExtra + flow.LateStep
	// lateResultExtra is set once an undo has been built from a late result. Only that command holds the result.
	lateResultExtra = "late result:"
)

// stepsDoneExtra is set in Instance.Extra if all steps were done while one that was left out had yet to be undone. It is
// stored.
const stepsDoneExtra = "steps done:"

// ChangedOptional returns a step whose Optional differs from that with which an instance began, or "" if there is none.
// extra is the map Instance.Extra. App checks that at startup.
func (m *processMachine) ChangedOptional(extra map[string]string) string {
	if extra[flow.OptionalExtra] == m.optional {
		return ""
	}
	for _, step := range m.all {
		if step.optional != flow.IsOptional(extra, step.name) {
			return step.name
		}
	}
	return ""
}

// canLeaveOut reports whether a refusal leaves the step out. A step with Each is itself refused only if its list is
// invalid, and the state could not learn which items that concerns.
func (s *stepPlan) canLeaveOut() bool { return s.optional && s.kind != flow.KindEach }

// leavesOutFaults reports whether the step is left out when it is given up, as it would be at its deadline.
func (s *stepPlan) leavesOutFaults() bool { return s.canLeaveOut() && s.hasDeadline() }

// renewsDeadline reports whether each attempt of the step has a deadline of its own.
func (s *stepPlan) renewsDeadline() bool { return s.afterPivot && !s.optional }

func (t *transition) isLeftOut(s *flow.Step) bool {
	_, ok := flow.LeftOut(t.i.Extra, s.Name)
	return ok
}

// undoesLeftOut reports whether a step that was left out has yet to be undone.
func (t *transition) undoesLeftOut() bool {
	return slices.ContainsFunc(t.i.Steps, func(s flow.Step) bool { return undoing(&s) && t.isLeftOut(&s) })
}

// leaveOutRefused leaves out a step that has had no effect. The caller advances the instance.
func (t *transition) leaveOutRefused(step *stepPlan, s *flow.Step, code, text string) {
	t.reportEnd(s, flow.StepRefused, text)
	s.State = flow.Refused
	s.Text = text
	s.EndedAt = t.now
	t.closeStep(step, s)
	t.clearStuck(s.Name)
	t.i.LeaveOut(s.Name, flow.Omission{Code: code})
	t.note("refused", s.Name, text)
	t.note(flow.LeftOutEntry, s.Name, "it was refused")
}

// onOptionalRefusal handles the reply, event or action that refuses an optional step of a running instance.
func (t *transition) onOptionalRefusal(step *stepPlan, s *flow.Step, text string) error {
	code := ""
	switch a := t.in.Action; {
	case t.in.Reply != nil:
		code = t.in.Reply.Code
	case a != nil && a.Event == nil:
		code = CodeOperator
		t.foldRefusal(step, code)
	}
	t.leaveOutRefused(step, s, code, text)
	return t.advance()
}

// onOptionalDeadline leaves out a step that has missed its deadline. The instance does not wait for the undo, because a
// participant that has not answered the command may not answer the undo either.
func (t *transition) onOptionalDeadline(step *stepPlan, s *flow.Step, text string) error {
	if t.isLeftOut(s) || s.State != flow.Waiting && s.State != flow.RetryLater && !undoing(s) {
		t.fx.Ignored++
		return nil
	}
	t.recordDeadline(step, text)
	t.reportEnd(s, deadlineResult(step, s), text)
	t.note(flow.LeftOutEntry, s.Name, "it missed its deadline")
	return t.leaveOutOverdue(step, s, text)
}

// onOptionalFault leaves out a step that was given up, and so can no longer meet its deadline. The state learns of it as
// of a missed deadline, because a definition may have no other function for a step that is left out.
func (t *transition) onOptionalFault(step *stepPlan, s *flow.Step, text string) error {
	t.reportEnd(s, t.failure(), text)
	t.cancelStepTimers(step, s)
	t.note(flow.LeftOutEntry, s.Name, "it was given up before its deadline")
	if step.onDeadline != nil {
		t.i.Data = step.onDeadline(t.i.Data)
	}
	return t.leaveOutOverdue(step, s, text)
}

func (t *transition) leaveOutOverdue(step *stepPlan, s *flow.Step, text string) error {
	t.i.LeaveOut(s.Name, flow.Omission{TimedOut: true})
	s.Again = false
	if !undoing(s) {
		s.Text = text
		if err := t.undoOverdue(step, s); err != nil {
			return err
		}
	}
	t.foldOverdue(step)
	return t.advance()
}

// foldOverdue tells the state of a step that is left out at its deadline, unless its OnDeadline has done so.
func (t *transition) foldOverdue(step *stepPlan) {
	if step.item != "" || step.onDeadline == nil {
		t.foldRefusal(step, CodeDeadline)
	}
}

// undoOverdue undoes a step that has missed its deadline, unless it can have no effect.
func (t *transition) undoOverdue(step *stepPlan, s *flow.Step) error {
	switch {
	case step.onlyWaits():
		t.abandonWait(step, s)
	case !step.undo.isSet():
		t.endWithoutUndo(step, s)
	case undoSent(s): // it was waiting for its next attempt
		s.State = flow.Undone
		s.EndedAt = t.now
		t.closeStep(step, s)
	default:
		s.State = flow.Waiting
		return t.sendUndo(step, s, true)
	}
	return nil
}

// compensateIfAllLeftOut starts compensation if a step before the pivot has items, and all of them are left out.
func (t *transition) compensateIfAllLeftOut(step *stepPlan) error {
	if !step.optional || step.afterPivot {
		return nil
	}
	var cause flow.Blame
	for item := range itemsOf(t.i, step.name) {
		if !t.isLeftOut(item) {
			return nil
		}
		if cause.Outcome != flow.OutcomeFault {
			cause = t.whyLeftOut(step, item)
		}
	}
	if cause.Outcome == "" {
		return nil
	}
	cause.Step = step.name
	t.blame(cause)
	return t.compensate("")
}

// whyLeftOut returns the outcome and the code of an item that was left out.
func (t *transition) whyLeftOut(step *stepPlan, item *flow.Step) flow.Blame {
	if cause, isChild := flow.GaveUp(t.i.Extra, item.Name); isChild {
		return cause
	}
	switch why, _ := flow.LeftOut(t.i.Extra, item.Name); {
	case why.TimedOut && item.Intent > 0:
		return flow.Blame{Outcome: flow.OutcomeFault, Code: CodeDeadline}
	case why.TimedOut: // no command has gone unanswered
		return flow.Blame{Outcome: flow.OutcomeRefusal, Code: CodeDeadline}
	case step.answers[item.Text].outcome == refused: // the text is an event's type
		return flow.Blame{Outcome: flow.OutcomeRefusal, Code: item.Text}
	default:
		return flow.Blame{Outcome: flow.OutcomeRefusal, Code: why.Code}
	}
}

// awaitsLeftOut reports whether the undo of a step that was left out must end before next is undone. That is so if next
// is an earlier step, or nil.
func (t *transition) awaitsLeftOut(next *flow.Step) bool {
	for n := len(t.i.Steps) - 1; n >= 0 && &t.i.Steps[n] != next; n-- {
		s := &t.i.Steps[n]
		if undoing(s) && t.isLeftOut(s) && t.seq.owns(s.Name) && (next == nil || !t.areSiblings(next, s)) {
			return true
		}
	}
	return false
}

// areSiblings reports whether two steps are undone concurrently: the items of a step, or the members of a group with a
// child.
func (t *transition) areSiblings(a, b *flow.Step) bool {
	group := t.seq.plan(a.Name).group
	return stepBase(a.Name) == stepBase(b.Name) || t.seq.hasChildIn(group) && t.m.nesting.Parent(b.Name) == group
}

// onLeftOutSuccess undoes a step that has succeeded after it was left out. Later steps rely on its absence, so the answer
// reaches only the undo, and not the instance's state.
func (t *transition) onLeftOutSuccess(step *stepPlan, s *flow.Step, answer answerPlan) error {
	t.note("late", s.Name, t.successText()+", when the step was left out")
	if !step.undo.isSet() {
		if !step.canCompensate() {
			t.reportLate(s.Name, s.Name+" succeeded after it was left out, and has no undo")
		}
		return nil
	}
	t.reopen()
	if t.in.Event != nil {
		if err := t.keepLateEvent(s.Name); err != nil {
			return err
		}
	}
	switch {
	case t.fx.Result == nil:
	case step.succeedsOnReply:
		return t.undoWithResult(step, s, answer)
	default: // the step's success is an event, so the result belongs in the state whenever it arrives
		if err := t.fold(answer); err != nil {
			return err
		}
	}
	if undoing(s) {
		return t.renewUndo(step, s)
	}
	return t.sendUndo(step, s, true)
}

// undoWithResult replaces any undo of a step that was left out by one that has the late result of its call.
func (t *transition) undoWithResult(step *stepPlan, s *flow.Step, result answerPlan) error {
	state, err := result.fold(t.i.Data, nil, nil) // onResult has folded it into a copy
	if err != nil {
		return err
	}
	t.withdrawUndo(s)
	t.clearStuck(s.Name)
	t.i.Extra[lateResultExtra+s.Name] = "1"
	return t.sendUndoFrom(state, step, s, true)
}

// repeatUndo runs the latest undo of a step again, with its ID and payload. restart is as for sendUndo.
func (t *transition) repeatUndo(s *flow.Step, restart bool) {
	t.cancelRetries(s)
	if restart {
		t.restartUndo(s)
	}
	t.rerun(s, flow.Undo, t.m.undoRetry.remaining(s.UndoAttempts))
}

// maxLateEvents limits the late events that one step keeps for its undo.
const maxLateEvents = 10

// lateEventKey returns the key in Instance.Extra of a step's nth late event, counting from 0.
func lateEventKey(step string, n int) string { return fmt.Sprintf("%s%d_%s", lateEventExtra, n, step) }

// lateEvents returns the late events of a step that was left out, in order.
func (t *transition) lateEvents(step string) (events []string) {
	for {
		text, ok := t.i.Extra[lateEventKey(step, len(events))]
		if !ok {
			return events
		}
		events = append(events, text)
	}
}

// keepLateEvent adds the input to the late events of a step. Each of them may stand for an effect of its own.
func (t *transition) keepLateEvent(step string) error {
	n := len(t.lateEvents(step))
	if n == maxLateEvents {
		t.reportLate(step, fmt.Sprintf("%s succeeded more than %d times before it was undone", step, n))
		return nil
	}
	text, err := encodeEarly(t.in.StoredEvent())
	if err != nil {
		return fmt.Errorf("saga: store late answer %q: %w", t.in.Event.Type, err)
	}
	t.i.Extra[lateEventKey(step, n)] = text
	return nil
}

// stateForUndo returns the instance's state, or a copy with the late events of a step that was left out.
func (t *transition) stateForUndo(step *stepPlan) (any, error) {
	events := t.lateEvents(step.name)
	if len(events) == 0 {
		return t.i.Data, nil
	}
	state, err := t.m.copyState(t.i.Data)
	if err != nil {
		return nil, err
	}
	for _, text := range events {
		part, err := t.lateSuccess(step, text)
		if err != nil {
			return nil, err
		}
		if state, err = step.answers[part.Event.Type].fold(state, part.Payload, part.Event); err != nil {
			return nil, err
		}
	}
	return state, nil
}

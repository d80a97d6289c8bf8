package saga

import (
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/refusals"
	"github.com/daybook-go/daybook/internal/flow"
)

// refusedExtra plus the name of a step is set in Instance.Extra while the step is undone after its refusal. The value
// is the refusal's code. It is stored.
const refusedExtra = "refused:"

// onRefusedReply handles the refusal of a step's latest command. If its handler may have had an effect, the step is
// also undone.
func (t *transition) onRefusedReply(step *stepPlan, s *flow.Step, text string) error {
	r := t.in.Reply
	if _, repeated := t.i.Extra[refusedExtra+s.Name]; repeated && t.i.State != flow.Running {
		t.fx.Ignored++
		return nil
	}
	if r.Effect.NeedsUndo() && step.undo.isSet() {
		return t.undoRefused(step, s, text)
	}
	t.foldRefusal(step, r.Code)
	switch {
	case step.nothingToUndo != "":
	case step.afterPivot && !step.optional && !step.undo.isSet(): // the refusal makes the instance stuck
	case r.Effect == refusals.Evident && step.pivot:
		return t.onUnknownOutcome(step, s, replyText(r.AsFailure()))
	default:
		t.presumeNoEffect(step.name, r)
	}
	s.KeyIntent = 0
	return t.refuse(step, s, text)
}

// undoRefused sends the undo of a refused step, and goes on as after any refusal.
func (t *transition) undoRefused(step *stepPlan, s *flow.Step, text string) error {
	t.reportUndeclaredUndo(s)
	code := t.in.Reply.Code
	t.reportEnd(s, flow.StepRefused, text)
	t.note("refused", s.Name, text)
	t.cancelStepTimers(step, s)
	t.clearStuck(s.Name)
	t.i.Extra[refusedExtra+s.Name] = code
	s.Text = text
	s.Again = false
	if t.i.State != flow.Running { // compensation will reach this step later
		t.foldRefusal(step, code)
		return nil
	}
	// The undo is built first, because the fold may remove the step's item from the state.
	if err := t.sendUndo(step, s, true); err != nil {
		return err
	}
	t.foldRefusal(step, code)
	switch {
	case step.canLeaveOut():
		t.i.LeaveOut(s.Name, flow.Omission{Code: code})
		t.note(flow.LeftOutEntry, s.Name, "it was refused")
		return t.advance()
	case step.afterPivot:
		return nil
	}
	t.blame(flow.Blame{Outcome: flow.OutcomeRefusal, Step: s.Name, Code: code})
	if step.item != "" {
		t.onItemRefused(step)
		return nil
	}
	return t.compensate("")
}

// reportUndeclaredUndo reports the undo of a refused step whose effect is neither seen nor declared.
func (t *transition) reportUndeclaredUndo(s *flow.Step) {
	if t.in.Reply.Effect == refusals.Possible {
		t.countGuess(flow.RefusalUndone, s.Name)
	}
}

// onRefusalUndone continues after the undo of a refused step. The step then stands as if it had never had an effect.
func (t *transition) onRefusalUndone(step *stepPlan, s *flow.Step, code string) error {
	delete(t.i.Extra, refusedExtra+s.Name)
	if s.UndoAttempts > 0 || !flow.IsRefusal(s.Text) { // a failure of the undo has replaced the text
		s.Text = replyText(&flow.Reply{State: flow.ReplyRefused, Code: code})
	}
	s.State = flow.Refused
	s.EndedAt = t.now
	s.Place = 0
	switch {
	case t.i.State != flow.Running:
		return t.undoNext()
	case t.isLeftOut(s):
		return t.advance()
	case step.afterPivot:
		t.markStuck(s.Name, flow.DeadLetter, s.Text)
	}
	return nil
}

// onLateEffect undoes a step that was answered as refused before its handler's own refusal showed a possible effect.
func (t *transition) onLateEffect(step *stepPlan, s *flow.Step) error {
	unchanged := func(state, _ any, _ *eventstore.RecordedEvent) (any, error) { return state, nil }
	t.reportUndeclaredUndo(s)
	t.i.Extra[refusedExtra+s.Name] = t.in.Reply.Code
	if t.isLeftOut(s) {
		return t.onLeftOutSuccess(step, s, answerPlan{fold: unchanged})
	}
	return t.onLateSuccess(step, s, answerPlan{fold: unchanged})
}

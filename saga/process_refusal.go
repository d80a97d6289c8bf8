package saga

import (
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/refusals"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// refusedExtra plus the name of a step is set in Instance.Extra while the step is undone after its refusal. The value
// is the refusal's code. It is stored.
const refusedExtra = "refused:"

// onRefusedReply handles the refusal of a step's latest command. If its handler has had an effect, the step is also
// undone. If that is unknown, or the step cannot be undone, an operator decides.
func (t *transition) onRefusedReply(step *stepPlan, s *flow.Step, text string) error {
	r := t.in.Reply
	if _, repeated := t.i.Extra[refusedExtra+s.Name]; repeated && t.i.State != flow.Running {
		t.fx.Ignored++
		return nil
	}
	switch {
	case !r.Effect.NeedsUndo(), step.nothingToUndo != "":
	case r.Effect == refusals.Evident && step.undo.isSet():
		return t.undoRefused(step, s, text)
	case t.i.State != flow.Running:
		return t.onUnknownOutcome(step, s, text)
	default:
		t.holdRefusal(step, s)
		return nil
	}
	t.foldRefusal(step, r.Code)
	s.KeyIntent = 0
	return t.refuse(step, s, text)
}

// holdRefusal makes the instance stuck at a step whose refusal may have left an effect. The step loses its deadline. It
// stays Waiting, so that a compensation with another cause still undoes it.
func (t *transition) holdRefusal(step *stepPlan, s *flow.Step) {
	s.Text = replyText(t.in.Reply.AsFailure())
	t.reportEnd(s, flow.StepFailed, s.Text)
	keepKey(s)
	t.closeStep(step, s)
	t.markStuck(s.Name, flow.DeadLetter, heldRefusalText(t.in.Reply))
}

// heldRefusalText tells an operator why a refusal needs a decision.
func heldRefusalText(r *flow.Reply) string {
	text := replyText(r.AsFailure())
	if r.Effect == refusals.Evident {
		return text + "; the handler has refused after an effect, and the step has no undo"
	}
	return text + "; the handler has refused without saying whether it had an effect: " +
		"let it return bus.Refuse if it had none and bus.Permanent otherwise, and retry the step, which keeps its ID; or check the effect, and answer the step"
}

// undoRefused sends the undo of a refused step, and goes on as after any refusal.
func (t *transition) undoRefused(step *stepPlan, s *flow.Step, text string) error {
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
	t.i.Extra[refusedExtra+s.Name] = t.in.Reply.Code
	if t.isLeftOut(s) {
		return t.onLeftOutSuccess(step, s, answerPlan{fold: unchanged})
	}
	return t.onLateSuccess(step, s, answerPlan{fold: unchanged})
}

package saga

import (
	"fmt"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// A call of a flow is one command for all its attempts. A retry runs that command again, so it has the same key and the
// same state, however the flow has changed meanwhile.

// resultLost is the code in the text of a call that has succeeded with an unusable result. It is stored.
const resultLost = "result_lost"

// onCallReply handles the result of a call or its undo.
func (m *flowMachine) onCallReply(fx *Effects, s *flow.Step, o flow.Origin, r *flow.Reply) error {
	call := m.calls[stepBase(s.Name)]
	done, latest := r.State == flow.ReplyDone, o.Intent == s.Intent
	switch {
	case o.Direction == flow.Undo:
		return m.onUndoCallReply(fx, s, o, r)
	case done && latest && s.State == flow.Done: // an operator has supplied the result
		fx.fx.Ignored++
	case done && latest && (undoing(s) || s.State == flow.Undone) && call != nil && call.undo != nil:
		fx.note("late", s.Name, "the call succeeded, and its undo may have come first")
		fx.undoLateCall(s, call, r)
	case done && (!latest || call == nil || s.State == flow.Undone):
		fx.report(flow.LateStep+s.Name, fmt.Sprintf("call %d of %s succeeded after it had been undone or answered: "+
			"check its effect with the provider, and answer this step", o.Intent, s.Name))
	case done:
		return fx.onCallSuccess(s, call, r)
	case flowEnded(fx.i) && !s.Outlives:
		fx.onClosedReply(s, r)
	case !latest || s.State != flow.Waiting:
		fx.fx.Ignored++
	case r.State == flow.ReplyRefused:
		fx.endByReply(replyText(r))
		return fx.refuseCall(s, call, r)
	default:
		fx.onCallFailure(s, call, replyText(r))
	}
	return nil
}

func (fx *Effects) onCallSuccess(s *flow.Step, call *flowCall, r *flow.Reply) error {
	if len(call.returned) == 0 || flowEnded(fx.i) {
		fx.reportSuccess(s, r)
		fx.markReturned(s, "the call returned")
		if len(call.returned) > 0 && !s.Outlives {
			fx.reportMissedResult(s, "the call succeeded after the flow had ended")
		}
		return nil
	}
	result, err := call.do.resultOf(r)
	if err != nil {
		fx.giveUpCall(s, replyText(&flow.Reply{State: flow.ReplyFailed, Code: resultLost, Reason: err.Error()}))
		return nil
	}
	fx.reportSuccess(s, r)
	return fx.reactToResult(s, call, result, "the call returned")
}

func (fx *Effects) reportMissedResult(s *flow.Step, cause string) {
	fx.markStuck(s.Name, flow.DeadLetter, cause+", so nothing has reacted to it: undo its effect manually if necessary, and answer it")
}

func (fx *Effects) reactToResult(s *flow.Step, call *flowCall, result any, text string) error {
	fx.markReturned(s, text)
	fx.fx.Result = result
	return fx.run(call.returned, reactionInput{payload: result})
}

func (fx *Effects) markReturned(s *flow.Step, text string) {
	fx.endCall(s, flow.Done, "")
	s.Carried = true
	s.LacksResult = false
	fx.note("answered", s.Name, text)
}

// endCall records the outcome of a call or its undo.
func (fx *Effects) endCall(s *flow.Step, state flow.StepState, text string) {
	fx.cancelRetries(s)
	fx.clearStuck(s.Name)
	s.State = state
	s.Text = text
	s.EndedAt = fx.now
}

func (fx *Effects) refuseCall(s *flow.Step, call *flowCall, r *flow.Reply) error {
	fx.endCall(s, flow.Refused, replyText(r))
	fx.note("refused", s.Name, s.Text)
	if len(call.refused) == 0 || flowEnded(fx.i) {
		fx.markStuck(s.Name, flow.DeadLetter, s.Text)
		return nil
	}
	return fx.run(call.refused, reactionInput{reply: Reply{Code: r.Code}})
}

// onCallFailure handles a call that the dispatcher gave up on. It continues with the attempts that are left.
func (fx *Effects) onCallFailure(s *flow.Step, call *flowCall, text string) {
	s.Attempts += fx.attemptsUsed()
	if !fx.hasAttempts(call.retry, s.Attempts) {
		fx.giveUpCall(s, text)
		return
	}
	s.State = flow.RetryLater
	s.Text = text
	fx.note("failed", s.Name, text)
	fx.retryCallLater(s, call, flow.RetryTimer, s.Attempts)
}

func (fx *Effects) giveUpCall(s *flow.Step, text string) {
	fx.endStep(s.Name, flow.Do, fx.failure(), text)
	fx.endCall(s, flow.Refused, text)
	fx.note("failed", s.Name, text)
	fx.markStuck(s.Name, flow.DeadLetter, text)
}

func (m *flowMachine) onUndoCallReply(fx *Effects, s *flow.Step, o flow.Origin, r *flow.Reply) error {
	done := r.State == flow.ReplyDone
	if o.Intent != s.UndoIntent || !undoing(s) || !done && s.State != flow.Undoing {
		fx.fx.Ignored++
		return nil
	}
	text := replyText(r)
	if done {
		fx.endByReply(text)
		fx.endCall(s, flow.Undone, "")
		fx.note("undone", s.Name, text)
		if flowEnded(fx.i) {
			return nil
		}
		return fx.run(m.replies, reactionInput{reply: Reply{Name: stepBase(s.Name), Item: s.Item, Undo: true, Attempt: o.Intent, State: r.State}})
	}
	s.UndoAttempts += fx.attemptsUsed()
	fx.note("failed", s.Name, flow.UndoPrefix+text)
	if call := m.calls[stepBase(s.Name)]; fx.hasAttempts(call.retry, s.UndoAttempts) {
		s.State = flow.UndoLater
		s.Text = text
		fx.retryCallLater(s, call, flow.UndoTimer, s.UndoAttempts)
		return nil
	}
	fx.endByReply(text)
	fx.endCall(s, flow.UndoFailed, text)
	fx.markStuck(s.Name, flow.CompensationFailed, text)
	return nil
}

func (fx *Effects) retryCallLater(s *flow.Step, call *flowCall, timerSuffix string, failed int) {
	wait := retryDelay(call.retry, failed, flow.CommandID(fx.i.Ref, s.Name+timerSuffix, flow.Do, failed))
	fx.setTimer(flow.Timer{Name: s.Name + timerSuffix, After: wait, Description: "tries " + s.Name + " again"})
	fx.note("retry", s.Name, fmt.Sprintf("attempt %d follows in %v", failed+1, wait))
}

// retryTimerStep returns the step of the call that a timer retries, or nil for another timer.
func retryTimerStep(i *flow.Instance, timer string) *flow.Step {
	name, ok := retriedStep(timer)
	if s := i.Step(name); ok && s != nil && s.Call {
		return s
	}
	return nil
}

// awaitsRetry reports whether a timer is set for the next attempt of a call or its undo.
func awaitsRetry(s *flow.Step) bool { return s.State == flow.RetryLater || s.State == flow.UndoLater }

// answerCall applies the outcome that an operator gives for a call.
func (m *flowMachine) answerCall(fx *Effects, s *flow.Step) error {
	a, call := fx.in.Action, m.calls[stepBase(s.Name)]
	if s.State == flow.Done && isStuck(fx.i, s) { // a reaction has reported it
		fx.clearStuck(s.Name)
		fx.noteAction(s.Name, "dismissed")
		return nil
	}
	if call == nil || s.State == flow.Done || s.State == flow.Undone {
		return fx.actionError(s.Name, "the call is "+string(s.State), "no answer is needed")
	}
	s.Marked = true
	fx.closeDo(s.Name, s.Intent)
	if a.Refuse {
		fx.noteAction(s.Name, "marked as refused")
		return fx.refuseCall(s, call, &flow.Reply{State: flow.ReplyRefused, Reason: "by hand"})
	}
	var result any
	if len(call.returned) > 0 {
		var err error
		if result, err = fx.handResult(s.Name, &call.do.resultPlan); err != nil {
			return err
		}
	}
	fx.noteAction(s.Name, "marked as done")
	return fx.reactToResult(s, call, result, "by hand")
}

package saga

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// onAction applies an operator's action. An action that names no command applies to the one that is stuck.
func (m *flowMachine) onAction(fx *Effects) error {
	a := fx.in.Action
	if fx.i.State.Over() {
		return fx.actionError(a.Step, "the instance is "+string(fx.i.State), "no action is needed")
	}
	if a.Name == flow.ActionCancel {
		if flowEnded(fx.i) {
			return fx.actionError("", "the flow has ended, and only its last commands are unresolved", "retry or answer them")
		}
		if len(m.cancels) == 0 && fx.i.Stuck.Reason != "" { // nothing else may ever end it
			fx.noteAction("", flow.EndedByHandText)
			fx.Compensated()
			return nil
		}
		if len(m.cancels) == 0 {
			return fx.actionError("", "the flow has no ReactCancel", "add one, or undo the flow's effects manually")
		}
		fx.noteAction("", "calling the flow's ReactCancel")
		return fx.run(m.cancels, reactionInput{})
	}
	s := stepToResolve(fx.i, cmp.Or(a.Step, fx.i.Stuck.Step))
	if s == nil {
		return fx.actionError(a.Step, "no such command was sent", "name a command that the instance has sent")
	}
	fx.item = s.Item
	switch {
	case a.Name == flow.ActionRetry:
		return fx.retry(s)
	case flowEnded(fx.i) && (a.Name == flow.ActionAnswer || a.Name == flow.ActionMark):
		return fx.resolveAfterEnd(s)
	case a.Name == flow.ActionAnswer && s.Call && !undoing(s):
		return m.answerCall(fx, s)
	case a.Name == flow.ActionMark && undoing(s):
		s.State, s.Marked = flow.Undoing, true
		fx.noteAction(s.Name, "marked as undone")
		fx.clearStuck(s.Name)
		return m.onReply(fx, flow.Origin{Step: s.Name, Direction: flow.Undo, Intent: s.UndoIntent}, flow.Reply{State: flow.ReplyDone})
	case a.Name == flow.ActionAnswer && !undoing(s) && s.Intent > 0:
		return m.onAnswer(fx, s)
	case a.Name == flow.ActionAnswer && s.Intent == 0:
		return m.dismiss(fx, s.Name)
	}
	return fx.actionError(s.Name, "the command is "+string(s.State), "use another action: retry, answer, mark or cancel")
}

func undoing(s *flow.Step) bool {
	return s.State == flow.Undoing || s.State == flow.UndoLater || s.State == flow.UndoFailed
}

// direction returns whether the latest command of a step performs or undoes it.
func direction(s *flow.Step) flow.Direction {
	if undoing(s) {
		return flow.Undo
	}
	return flow.Do
}

// retry sends a step's latest command or undo again. It keeps its ID, and so the provider's key. Only a call that was
// refused gets a new one.
func (fx *Effects) retry(s *flow.Step) error {
	call := fx.m.calls[stepBase(s.Name)]
	switch {
	case !s.CanRetryInFlow() && undoing(s):
		return fx.actionError(s.Name, "the undo was refused, and only a reaction can send a new one", "undo the step manually and mark it as undone")
	case !s.CanRetryInFlow() || flowEnded(fx.i) && !s.Outlives && !undoing(s) || s.Call && call == nil:
		return fx.actionError(s.Name, "the command has finished, and only a reaction can send a new one", "answer it, or cancel")
	case s.State == flow.Waiting || s.State == flow.Undoing:
		fx.noteAction(s.Name, "resending the command")
		fx.resend(s, direction(s), fx.retryOf(s))
	case s.Call && wasRefused(s):
		fx.noteAction(s.Name, "calling the function again, with a new key")
		fx.startCall(s, call)
	case awaitsRetry(s):
		fx.noteAction(s.Name, "retrying the call now")
		fx.runAgain(s)
	default:
		fx.noteAction(s.Name, "running the command again, with the same ID")
		s.Attempts = 0
		s.UndoAttempts = 0
		s.Text = ""
		fx.runAgain(s)
	}
	return nil
}

// runAgain repeats the latest command or undo of a step, which has failed.
func (fx *Effects) runAgain(s *flow.Step) {
	fx.cancelRetries(s)
	fx.clearStuck(s.Name)
	fx.rerun(s, direction(s), fx.retryOf(s))
}

func (fx *Effects) retryOf(s *flow.Step) flow.Retry {
	return fx.m.RetryOf(fx.i, flow.Origin{Step: s.Name, Direction: direction(s)})
}

// dismiss applies an operator's answer to a step that only reports a problem, and has no command.
func (m *flowMachine) dismiss(fx *Effects, name string) error {
	fx.clearStuck(name)
	fx.i.Steps = slices.DeleteFunc(fx.i.Steps, func(s flow.Step) bool { return s.Name == name })
	if fx.in.Action.Event != nil {
		return m.answerWithEvent(fx, name)
	}
	fx.noteAction(name, "dismissed")
	return nil
}

func (m *flowMachine) onAnswer(fx *Effects, s *flow.Step) error {
	a := fx.in.Action
	s.Marked = true
	fx.clearStuck(s.Name)
	fx.in.Origin = flow.Origin{ID: flow.CommandID(fx.i.Ref, s.Name, flow.Do, s.Intent), Step: s.Name, Direction: flow.Do, Intent: s.Intent}
	if a.Event == nil {
		state := flow.ReplyDone
		if a.Refuse {
			state = flow.ReplyRefused
		}
		s.State = flow.Waiting
		fx.noteAction(s.Name, "marked as "+string(state))
		return m.onReply(fx, fx.in.Origin, flow.Reply{State: state, Reason: "by hand"})
	}
	return m.answerWithEvent(fx, s.Name)
}

// answerWithEvent passes the event of an operator's answer to its reactions.
func (m *flowMachine) answerWithEvent(fx *Effects, step string) error {
	a := fx.in.Action
	reactions := m.byCause[a.Event.Type]
	payload, err := m.Decode(*a.Event)
	if err != nil || len(reactions) == 0 {
		return fx.actionError(step, "the flow has no React for the event, or cannot decode it",
			"pass no event, or a valid one of its answers: "+cmp.Or(strings.Join(slices.Sorted(maps.Keys(m.byCause)), ", "), "none"))
	}
	fx.noteAction(step, "answered by "+a.Event.Type)
	return fx.run(reactions, reactionInput{event: a.Event, payload: payload})
}

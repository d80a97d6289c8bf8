package saga

import "github.com/daybook-go/daybook/internal/flow"

// onAction applies an operator's action. Only reactions build a flow's commands, so a retry can only resend a pending
// one.
func (m *flowMachine) onAction(fx *Effects) error {
	if err := fx.checkAudit(); err != nil {
		return err
	}
	a := fx.in.Action
	if fx.i.State.Over() {
		return fx.actionError(a.Step, "the instance is "+string(fx.i.State), "no action is needed")
	}
	if a.Name == flow.ActionCancel {
		if len(m.cancels) == 0 {
			return fx.actionError("", "the flow has no ReactCancel", "add one, or undo the flow's effects manually")
		}
		fx.noteAction("", "calling the flow's ReactCancel")
		return fx.run(m.cancels, reactionInput{})
	}
	s := fx.i.Step(a.Step)
	if s == nil {
		return fx.actionError(a.Step, "no such command was sent", "name a command that the instance has sent")
	}
	switch undoing := s.State == flow.Undoing || s.State == flow.UndoFailed; {
	case a.Name == flow.ActionRetry && (s.State == flow.Waiting || s.State == flow.Undoing):
		fx.noteAction(s.Name, "resending the command")
		if undoing {
			fx.resend(s, flow.Undo, flow.Retry{})
		} else {
			fx.resend(s, flow.Do, flow.Retry{})
		}
		return nil
	case a.Name == flow.ActionRetry:
		return fx.actionError(s.Name, "the command has finished, and only a reaction can send a new one", "answer it, or cancel")
	case a.Name == flow.ActionMark && undoing:
		s.State, s.Marked = flow.Undoing, true
		fx.noteAction(s.Name, "marked as undone")
		fx.clearStuck(s.Name)
		return m.onReply(fx, flow.Origin{Step: s.Name, Direction: flow.Undo, Intent: s.UndoIntent}, flow.Reply{State: flow.ReplyDone})
	case a.Name == flow.ActionAnswer && !undoing && s.Intent > 0:
		return m.onAnswer(fx, s)
	}
	return fx.actionError(s.Name, "the command is "+string(s.State), "use another action: retry, answer, mark or cancel")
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
	reactions := m.byCause[a.Event.Type]
	payload, err := m.Decode(*a.Event)
	if err != nil || len(reactions) == 0 {
		return fx.actionError(s.Name, "the flow has no React for the event, or cannot decode it", "pass a valid event of a type that has a React")
	}
	fx.noteAction(s.Name, "answered by "+a.Event.Type)
	return fx.run(reactions, reactionInput{event: a.Event, payload: payload})
}

package saga

import (
	"github.com/daybook-go/daybook/internal/command/refusals"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// weighReply returns the reply that a flow receives for an awaited command. ReplyRefused promises that nothing needs an
// undo, so a refusal after an effect is a failure. If the handler has not said which it is, no reaction gets the reply,
// and the instance is stuck.
func (fx *Effects) weighReply(s *flow.Step, r flow.Reply) (_ flow.Reply, held bool) {
	switch {
	case r.State == flow.ReplyFailed && len(fx.m.replies) > 0 && !flowEnded(fx.i):
		return *r.ForStep(), false
	case r.State != flow.ReplyRefused:
	case r.Effect == refusals.Evident:
		return *r.AsFailure(), false
	case r.Effect == refusals.Possible && !flowEnded(fx.i) && !fx.m.notifies(stepBase(s.Name)):
		fx.endByReply(replyText(&r))
		fx.recordResult(s, r.AsFailure(), false)
		fx.markStuck(s.Name, flow.DeadLetter, heldRefusalText(&r))
		return r, true
	}
	return r, false
}

// undoCondition returns the condition of the undo for a step's command. A reaction to the command's own reply or event
// may repeat an undo that the flow has sent before it heard them.
func (fx *Effects) undoCondition(command *flow.Step) flow.Condition {
	switch {
	case command.Marked:
		return ""
	case fx.in.Origin.ID == flow.CommandID(fx.i.Ref, command.Name, flow.Do, command.Intent):
		return flow.IfFirst
	}
	return flow.IfStored
}

package saga

import (
	"slices"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// A flow ends at once, although the commands of its last reaction have yet to run. If one of them fails, the instance is
// reopened, so that it can be stuck and take an operator's action. It calls no reaction then, and ends again when its
// commands are resolved.

// flowEnded reports whether a reaction has ended the instance.
func flowEnded(i *flow.Instance) bool { return i.State.Over() || i.Extra[flow.EndingExtra] != "" }

// finish completes the calls, ends or reopens the instance as the input requires, and updates its stuck state.
func (fx *Effects) finish() error {
	if err := fx.prepareCalls(); err != nil {
		return err
	}
	fx.recordOutcome()
	failing := func(s flow.Step) bool { return isStuck(fx.i, &s) || awaitsRetry(&s) }
	unresolved := func(s flow.Step) bool { return failing(s) || s.OpenAfterEnd() }
	switch over := fx.i.State.Over(); {
	case fx.end != "":
		fx.endInstance()
		if slices.ContainsFunc(fx.i.Steps, func(s flow.Step) bool { return isStuck(fx.i, &s) }) {
			fx.reopen()
		}
	case over && slices.ContainsFunc(fx.i.Steps, failing):
		fx.reopen()
	case !over && flowEnded(fx.i) && !slices.ContainsFunc(fx.i.Steps, unresolved):
		fx.i.State = flow.State(fx.i.Extra[flow.EndingExtra])
		delete(fx.i.Extra, flow.EndingExtra)
		fx.note(string(fx.i.State), "", "")
	}
	fx.updateStuck()
	return nil
}

func (fx *Effects) endInstance() {
	fx.i.State = fx.end
	fx.cancelAllTimers()
	fx.keepOwnCommands()
	fx.keepSiblingsOpen()
	for n := range fx.i.Steps {
		s := &fx.i.Steps[n]
		if isStuck(fx.i, s) && !isLateReport(*s) {
			fx.endStuckStep(s)
		}
		switch s.State {
		case flow.UndoLater: // its timer is cancelled
			fx.runAgain(s)
		case flow.UndoFailed:
			if !isStuck(fx.i, s) && !fx.endedByHand() { // release 0.7 let a flow go on
				fx.markStuck(s.Name, flow.CompensationFailed, s.Text)
			}
		case flow.RetryLater:
			s.State = flow.Skipped
			fx.note("ignored", s.Name, "the ending stops its retries, and its outcome stays unknown: "+s.Sent)
		}
		if s.State != flow.Waiting || s.Intent == 0 || s.Outlives {
			continue
		}
		fx.closeDo(s.Name, s.Intent)
		if o := fx.in.Origin; o.Step != s.Name || o.Intent != s.Intent { // otherwise its event shows that it has run
			fx.note("ignored", s.Name, "the ending closes its command, which does not run unless it has begun: "+s.Sent)
		}
	}
	fx.note(string(fx.end), "", "")
	if fx.end == flow.Compensated {
		for n := range len(fx.i.Steps) {
			fx.holdEffect(fx.i.Steps[n].Name)
		}
	}
}

// endStuckStep ends the report of a stuck step, unless its undo has failed, or it has a known effect that no reaction has
// seen. An operator who cancels the instance has seen it.
func (fx *Effects) endStuckStep(s *flow.Step) {
	unseen := fx.in.Action == nil || fx.in.Action.Name != flow.ActionCancel
	state, code, _ := flow.RefusalOf(s.Text)
	switch {
	case unseen && s.State == flow.Refused && s.Outlives: // see [Effects.keepSiblingsOpen]
	case s.State == flow.UndoFailed && !fx.endedByHand():
	case unseen && s.Call && s.State == flow.Refused && state == flow.ReplyFailed && code == resultLost:
		fx.markReturned(s, "the call returned")
		fx.reportMissedResult(s, "the call succeeded with an unusable result before the flow ended")
	default:
		fx.clearStuck(s.Name)
		fx.note("ignored", s.Name, "it was stuck when the instance ended")
	}
}

// keepOwnCommands makes the instance await each command of the ending reaction, unless that has also undone it.
func (fx *Effects) keepOwnCommands() {
	for _, c := range fx.fx.Commands {
		if c.Direction == flow.Do && !slices.Contains(fx.fx.Closed, c.ID) {
			fx.i.Step(flow.StepOf(fx.i.Steps, c.Step, c.Direction, c.Intent)).Outlives = true
		}
	}
}

func (fx *Effects) reopen() {
	fx.i.Extra[flow.EndingExtra] = string(fx.i.State)
	fx.i.State = flow.Running
	for n := range fx.i.Steps {
		if s := &fx.i.Steps[n]; s.State == flow.Waiting && !s.Outlives {
			s.State = flow.Skipped // nobody must wait for it, or retry it
			s.Text = "the ending closed its command"
		}
	}
}

// onClosedReply handles the result of a command that the instance stopped awaiting when it ended, or earlier.
func (fx *Effects) onClosedReply(s *flow.Step, r *flow.Reply) {
	if r.State == flow.ReplyDone {
		fx.fx.Ignored++
		return
	}
	fx.ignore(s.Name, replyText(r)+", after the instance had ended")
}

// resolveAfterEnd applies an operator's answer or mark to a reopened instance.
func (fx *Effects) resolveAfterEnd(s *flow.Step) error {
	a := fx.in.Action
	switch {
	case !isStuck(fx.i, s) && !s.OpenAfterEnd() && !awaitsRetry(s):
		return fx.actionError(s.Name, "the flow has ended, and does not await the command", "name the command that is stuck")
	case a.Event != nil && a.Event.Type != flow.ResultAnswer:
		return fx.actionError(s.Name, "the flow has ended, and reacts to no event", "answer without an event, or retry the command")
	case undoing(s):
		s.State = flow.Undone
	case a.Refuse:
		s.State = flow.Refused
	default:
		s.State = flow.Done
	}
	s.Marked = true
	s.Settled = true
	s.EndedAt = fx.now
	s.Outlives = false
	fx.cancelRetries(s)
	fx.closeDo(s.Name, s.Intent)
	fx.clearStuck(s.Name)
	fx.noteAction(s.Name, "marked as "+string(s.State))
	return nil
}

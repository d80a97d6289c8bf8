package saga

import (
	"cmp"
	"slices"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// A flow does not declare why it compensates. The cause is therefore the input whose reaction sends the first undo, or ends
// the flow as compensated. Where that leaves a doubt about a fault, the outcome is unknown.

// Entries of a flow's Instance.Extra. They are stored.
const (
	// undoCauseExtra holds the cause of the undos so far, in the form of [flow.Outcome.At].
	undoCauseExtra = "undo-cause:"
	// overdueExtra plus a step name is set while a command that has outlasted a timer has no answer. The value is that
	// timer's name, or timedOut once the flow has stopped waiting.
	overdueExtra = "overdue:"
	timedOut     = "\n"
)

// markOverdue notes the commands that have no answer when a timer fires.
func (fx *Effects) markOverdue() {
	for _, s := range fx.i.Steps {
		if (s.State == flow.Waiting || s.State == flow.RetryLater) && s.Intent > 0 && s.SentAt.Before(fx.now) {
			fx.i.Extra[overdueExtra+s.Name] = fx.in.Timer
		}
	}
}

// reportSuccess records the success of a command, unless it was given up before. The flow need not have waited for the
// reply, because an event may have answered the command.
func (fx *Effects) reportSuccess(s *flow.Step, r *flow.Reply) {
	if r.State == flow.ReplyDone && !r.Late() && s.State != flow.Refused && fx.i.Extra[overdueExtra+s.Name] != timedOut {
		fx.endStep(s.Name, flow.Do, flow.StepSucceeded, "")
	}
}

// reportOverdue ends the overdue commands that the reaction has stopped waiting for, and returns the first.
func (fx *Effects) reportOverdue() (first string) {
	for n := range fx.i.Steps {
		s := &fx.i.Steps[n]
		key := overdueExtra + s.Name
		switch timer := fx.i.Extra[key]; {
		case timer == "":
		case s.Marked, s.State != flow.RetryLater && fx.in.Origin.Step == s.Name && fx.in.Origin.Direction == flow.Do:
			delete(fx.i.Extra, key)
		case timer != timedOut && (undoing(s) || s.HandedToUndo() || fx.end != ""):
			fx.endStep(s.Name, flow.Do, flow.StepTimedOut, "no answer before the timer "+timer)
			fx.i.Extra[key] = timedOut
			first = cmp.Or(first, s.Name)
		}
	}
	return first
}

// recordOutcome follows a reaction. It keeps track of why the flow compensates, and stores the outcome when it has.
func (fx *Effects) recordOutcome() {
	overdue := fx.reportOverdue()
	if flowEnded(fx.i) {
		return
	}
	earlier, blamed := flow.SplitOutcome(fx.i.Extra[undoCauseExtra])
	compensates := fx.end == flow.Compensated || fx.cancelledByHand() && len(fx.fx.Commands) > 0 ||
		slices.ContainsFunc(fx.fx.Commands, func(c flow.Command) bool { return c.Direction == flow.Undo && !c.Again })
	if compensates {
		outcome, step := fx.directCause(overdue)
		switch {
		case earlier == "" && (outcome == "" || fx.undidEarlier()):
			fx.i.Extra[undoCauseExtra] = fx.indirectCause()
		case earlier == "":
			fx.i.Extra[undoCauseExtra] = outcome.At(stepBase(step))
			blamed = step
		case outcome != "" && outcome != earlier && outcome != flow.OutcomeCancelled:
			fx.i.Extra[undoCauseExtra] = flow.OutcomeUnknown.At("")
		}
	}
	triesAgain := func(c flow.Command) bool { return c.Direction == flow.Do && stepBase(c.Step) == stepBase(blamed) }
	switch {
	case fx.end == flow.Compensated:
		fx.i.Extra[flow.OutcomeExtra] = fx.i.Extra[undoCauseExtra]
		delete(fx.i.Extra, undoCauseExtra)
	case slices.ContainsFunc(fx.fx.Commands, triesAgain):
		delete(fx.i.Extra, undoCauseExtra)
	}
}

func (fx *Effects) cancelledByHand() bool {
	return fx.in.Action != nil && fx.in.Action.Name == flow.ActionCancel
}

// directCause returns the cause if the input itself shows it. overdue is a command that the reaction has given up.
func (fx *Effects) directCause(overdue string) (_ flow.Outcome, step string) {
	switch in := fx.in; {
	case fx.cancelledByHand():
		return flow.OutcomeCancelled, ""
	case in.Reply != nil && in.Origin.Direction == flow.Do && in.Reply.State != flow.ReplyDone:
		return in.Reply.ForStep().StepResult().Outcome(), in.Origin.Step
	case in.Timer != "" && overdue != "":
		return flow.OutcomeFault, overdue
	}
	return "", ""
}

// indirectCause returns the stored cause for a flow that compensates after an event, a timer or a success. That is a
// business decision, unless a command has had a fault too.
func (fx *Effects) indirectCause() string {
	faulty := func(s flow.Step) bool {
		return s.Text != "" && !flow.IsRefusal(s.Text) || isStuck(fx.i, &s) || fx.i.Extra[overdueExtra+s.Name] != ""
	}
	if fx.undidEarlier() || slices.ContainsFunc(fx.i.Steps, faulty) {
		return flow.OutcomeUnknown.At("")
	}
	return flow.OutcomeRefusal.At("")
}

// undidEarlier reports whether an earlier reaction has sent an undo that still stands. Without a recorded cause, an older
// release did.
func (fx *Effects) undidEarlier() bool {
	return slices.ContainsFunc(fx.i.Steps, func(s flow.Step) bool {
		return (undoing(&s) || s.State == flow.Undone) && s.SentAt.Before(fx.now)
	})
}

package runtime

import (
	"slices"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// reportsFailures reports whether the input is the reply to a command that had failed attempts.
func (in input) reportsFailures() bool { return in.Reply != nil && in.Reply.Failures > 0 }

// stepsBefore copies the steps that [instance.keepFailures] needs after the reaction. Most inputs need none.
func (inst *instance) stepsBefore(in input) []flow.Step {
	if in.Action != nil {
		return slices.Clone(inst.state.Steps)
	}
	if in.reportsFailures() {
		if s := inst.state.Step(in.Origin.Step); s != nil {
			return []flow.Step{*s}
		}
	}
	return nil
}

// keepFailures records the failed attempts that a reaction has not counted, or whose count an operator has reset.
func (inst *instance) keepFailures(in input, before []flow.Step, fx flow.Effects) {
	i := inst.state
	isFlow := inst.machine.Kind() == "flow"
	for _, old := range before {
		s := i.Step(old.Name)
		switch d := in.Origin.Direction; {
		case s == nil:
		case in.Action != nil:
			i.AddFailures(s.Name, flow.Do, old.Attempts-s.Attempts)
			i.AddFailures(s.Name, flow.Undo, old.UndoAttempts-s.UndoAttempts)
		case isFlow && d == flow.Do && in.Origin.Intent != old.Intent: // the name has been used again since
		default:
			counted := s.CountedFailures(d) - old.CountedFailures(d)
			i.AddFailures(s.Name, d, in.Reply.Failures-counted)
		}
	}
	if in.Action != nil || !isFlow {
		return
	}
	for _, c := range fx.Commands {
		if !c.Again { // a flow that uses a name again begins new work
			i.ForgetFailures(c.Step, c.Direction)
			i.ForgetFailures(c.Step, flow.Undo)
		}
	}
}

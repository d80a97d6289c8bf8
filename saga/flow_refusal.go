package saga

import (
	"slices"

	"github.com/daybook-go/daybook/internal/command/refusals"
	"github.com/daybook-go/daybook/internal/flow"
)

// weighRefusal returns the reply that a flow receives for the refusal of an awaited command. ReplyRefused promises that
// nothing needs an undo, so a refusal that may follow an effect is a failure to a flow that compensates failures.
func (m *flowMachine) weighRefusal(fx *Effects, s *flow.Step, r flow.Reply) flow.Reply {
	switch {
	case r.Effect == refusals.Evident:
		return *r.AsFailure()
	case r.Effect == refusals.Possible && s.Call:
		fx.countGuess(flow.RefusalFailed, s.Name)
		return *r.AsFailure()
	case r.Effect == refusals.NoEffect, !s.Call && len(m.replies) == 0, flowEnded(fx.i): // the last two make it stuck
		return r
	case r.Effect == refusals.Possible && m.compensatesFailure(fx, s, r):
		fx.countGuess(flow.RefusalFailed, s.Name)
		return *r.AsFailure()
	}
	fx.presumeNoEffect(s.Name, &r)
	return r
}

// warnOfUnheardEffect reports the refusal of a command that the flow has stopped awaiting without an undo, if its handler
// may have had an effect.
func (fx *Effects) warnOfUnheardEffect(s *flow.Step, r *flow.Reply) {
	if r.Effect.NeedsUndo() && !wasUndone(s, fx.in.Origin.Intent) {
		fx.presumeNoEffect(s.Name, r)
	}
}

// compensatesFailure reports whether the flow would send something after the failure of a command that it does not send
// after its refusal, apart from the command itself. A flow declares its undos nowhere else.
func (m *flowMachine) compensatesFailure(fx *Effects, s *flow.Step, refusal flow.Reply) bool {
	onFailure := m.commandsAfter(fx, s, refusal.AsFailure())
	onRefusal := m.commandsAfter(fx, s, &refusal)
	return slices.ContainsFunc(onFailure, func(c flow.Command) bool {
		retries := c.Step == stepBase(s.Name) && c.Direction == flow.Do
		return !retries && !slices.ContainsFunc(onRefusal, func(other flow.Command) bool {
			return other.ID == c.ID && other.Target == c.Target && other.Undoes == c.Undoes // an ID tells only the name and the number
		})
	})
}

// commandsAfter returns the commands with which a copy of the instance reacts to a reply. A reaction that fails sends none.
func (m *flowMachine) commandsAfter(fx *Effects, s *flow.Step, r *flow.Reply) []flow.Command {
	defer func() { _ = recover() }()
	trial, err := fx.onCopy()
	if err != nil {
		return nil
	}
	trial.recordResult(trial.i.Step(s.Name), r, false) // it decides which command an undo means
	reply := Reply{Name: stepBase(s.Name), Attempt: s.Intent, State: r.State, Code: r.Code, Reason: r.Reason}
	if trial.run(m.replies, reactionInput{reply: reply}) != nil || trial.prepareCalls() != nil {
		return nil
	}
	return trial.fx.Commands
}

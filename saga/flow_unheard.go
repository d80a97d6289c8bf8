package saga

import (
	"maps"
	"slices"
	"strconv"

	"github.com/daybook-go/daybook/internal/command/refusals"
	"github.com/daybook-go/daybook/internal/flow"
)

// A flow can give up with an effect left: a command succeeds too late for any reaction, or an undo fails. A flow does
// not declare which commands need an undo, and a notification needs none. The instance is therefore stuck if its
// reactions show that an undo is missing. Any other case is reported as a suspicion.

// markUnheard marks the commands of earlier reactions that may still report an effect.
func (fx *Effects) markUnheard() {
	o := fx.in.Origin
	for n := range fx.i.Steps {
		s := &fx.i.Steps[n]
		heard := s.Answered || s.Marked || flow.CommandName(o.Step) == flow.CommandName(s.Name) && o.Direction == flow.Do && o.Intent == s.Intent
		s.Unheard = !heard && !s.Outlives && (s.State == flow.Waiting || s.State == flow.Done && !s.Call)
		if s.State == flow.RetryLater { // the outcome of its last attempt stays unknown
			fx.fx.NotUndone = append(fx.fx.NotUndone, stepBase(s.Name))
		}
	}
}

// checkUnheard follows an input of a flow that had ended. It reports the effect of a command that no reaction knew of.
func (fx *Effects) checkUnheard() {
	o, r := fx.in.Origin, fx.in.Reply
	s := fx.i.Step(o.Step)
	compensated := fx.i.State == flow.Compensated || flow.State(fx.i.Extra[flow.EndingExtra]) == flow.Compensated
	if s == nil || o.Direction != flow.Do || !compensated || isStuck(fx.i, s) {
		return
	}
	news, ok := fx.newsOfEffect(s)
	switch {
	case s.Unheard && o.Intent == s.Intent && r != nil && r.Effect == refusals.Unknown:
		fx.suspectEffect(s.Name, "the flow ended without its result, and a dispatcher may have begun it")
	case !ok:
	case o.Intent != s.Intent:
		if !wasUndone(s, o.Intent) {
			fx.suspectEffect(s.Name, "a replaced command may have had an effect")
		}
	case !s.Unheard:
	case fx.lacksUndo(s, news):
		s.Unheard = false
		name, ran := s.Name, "has run"
		if r != nil && r.Effect == refusals.Interrupted {
			ran = "may have run"
		}
		if s.IsSibling() {
			name = flow.ItemStep(stepBase(name), strconv.Itoa(s.Intent))
		}
		fx.report(flow.LateStep+name, s.Name+" ("+s.Sent+") "+ran+", but the flow ended as compensated before it heard that, and has not undone it: "+
			"undo its effect manually, and answer this step; let the flow await or undo every command before it calls Compensated")
	case r != nil || s.State == flow.Done: // otherwise its reply reports it
		fx.suspectEffect(s.Name, "the flow ended before it heard that this command had run")
	}
}

// trialInput is an input for a copy of an instance, with the reactions to it.
type trialInput struct {
	origin    flow.Origin
	reactions []reactionPlan
	in        reactionInput
}

func (m *flowMachine) trialReply(s *flow.Step, state flow.ReplyState, code string) trialInput {
	reply := Reply{Name: stepBase(s.Name), Attempt: s.Intent, State: state, Code: code}
	return trialInput{flow.Origin{Step: s.Name, Direction: flow.Do, Intent: s.Intent}, m.replies, reactionInput{reply: reply}}
}

// newsOfEffect returns the input as a running flow would get it, and whether it shows a possible effect.
func (fx *Effects) newsOfEffect(s *flow.Step) (trialInput, bool) {
	switch in := fx.in; {
	case in.Event != nil:
		reactions := fx.m.byCause[in.Event.Type]
		return trialInput{in.Origin, reactions, reactionInput{event: in.Event, payload: in.Payload}}, len(reactions) > 0
	case in.Reply == nil:
		return trialInput{}, false
	case in.Reply.State == flow.ReplyDone, in.Reply.Effect == refusals.Interrupted && s.Unheard:
		return fx.m.trialReply(s, flow.ReplyDone, ""), true
	default:
		return fx.m.trialReply(s, flow.ReplyFailed, in.Reply.Code), in.Reply.State == flow.ReplyFailed || in.Reply.Effect.NeedsUndo()
	}
}

// lacksUndo reports whether the flow has an undo for a command, and has sent nothing that may stand in for it.
func (fx *Effects) lacksUndo(s *flow.Step, news trialInput) bool {
	name := stepBase(s.Name)
	if s.Call {
		call := fx.m.calls[name]
		return call != nil && call.undo != nil
	}
	mayReverse := func(other flow.Step) bool {
		later := other.Outlives || other.BeganAt.After(s.BeganAt)
		return later && other.Intent > 0 && other.UndoIntent == 0 && stepBase(other.Name) != name && other.Target() == s.Target()
	}
	mayKeep := fx.in.Event != nil && s.State == flow.Done // the flow may have decided by the reply
	if mayKeep || slices.ContainsFunc(fx.i.Steps, mayReverse) {
		return fx.wouldUndo(s, news) && !fx.wouldUndo(s, trialInput{})
	}
	return fx.i.Step(name).UndoIntent > 0 || fx.wouldUndo(s, news)
}

// wouldUndo reports whether the flow undoes a command if it hears news, and then has a cause to give up.
func (fx *Effects) wouldUndo(s *flow.Step, news trialInput) bool {
	causes := []trialInput{{reactions: fx.m.cancels}}
	for _, reactions := range fx.m.timers {
		causes = append(causes, trialInput{reactions: reactions})
	}
	var others []*flow.Step
	for n := range fx.i.Steps {
		if other := &fx.i.Steps[n]; other != s && other.Intent > 0 {
			others = append(others, other)
		}
	}
	if len(others) > 0 {
		other := preferred(others, func(c *flow.Step) bool { return c.State == flow.Refused }, func(c *flow.Step) bool { return !c.Outlives })
		_, code, _ := flow.RefusalOf(other.Text)
		refusal := fx.m.trialReply(other, flow.ReplyRefused, code)
		if call := fx.m.calls[stepBase(other.Name)]; call != nil {
			refusal.reactions = call.refused
		}
		causes = append(causes, refusal)
	}
	return slices.ContainsFunc(causes, func(cause trialInput) bool { return fx.undoesAfter(s, news, cause) })
}

// undoesAfter reports whether a copy of the instance reacts to inputs with the undo of a command.
func (fx *Effects) undoesAfter(s *flow.Step, inputs ...trialInput) bool {
	trial, err := fx.onCopy()
	if err != nil {
		return false
	}
	for _, input := range inputs {
		trial.in.Origin = input.origin
		if catchPanic(func() error { return trial.run(input.reactions, input.in) }) != nil {
			break
		}
	}
	id := flow.CommandID(fx.i.Ref, s.Name, flow.Do, s.Intent)
	return slices.ContainsFunc(trial.fx.Commands, func(c flow.Command) bool { return c.Undoes == id })
}

// onCopy returns empty effects of the same input on a copy of the instance.
func (fx *Effects) onCopy() (_ *Effects, err error) {
	copied := *fx.i
	copied.Steps = slices.Clone(copied.Steps)
	copied.Extra = maps.Clone(copied.Extra)
	if copied.Data, err = fx.m.copyState(copied.Data); err != nil {
		return nil, err
	}
	return fx.m.newEffects(fx.ctx, fx.prep, &copied, fx.in), nil
}

// reactToFailedUndo calls the reactions to an undo that has not succeeded. If they do nothing, the instance is stuck.
func (fx *Effects) reactToFailedUndo(r Reply, text string) error {
	noted := len(fx.fx.History)
	if err := fx.run(fx.m.replies, reactionInput{reply: r}); err != nil {
		return err
	}
	switch s := fx.i.Step(flow.StepOf(fx.i.Steps, r.Name, flow.Undo, r.Attempt)); {
	case s.State != flow.UndoFailed, isStuck(fx.i, s), len(fx.fx.Timers) > 0 && fx.end == "": // a timer may try again
	case len(fx.fx.History) == noted && fx.end == "":
		fx.markStuck(s.Name, flow.CompensationFailed, text)
	default:
		fx.suspectEffect(s.Name, "the flow went on after its undo had failed")
	}
	return nil
}

func (fx *Effects) suspectEffect(step, cause string) {
	fx.fx.NotUndone = append(fx.fx.NotUndone, stepBase(step))
	fx.note("ignored", step, "it is not undone: "+cause)
}

// suspectUndo reports an undo that fits several commands. Its payload may belong to another one than it names.
func (fx *Effects) suspectUndo(name string) {
	if !slices.Contains(fx.fx.NotUndone, name) {
		fx.fx.NotUndone = append(fx.fx.NotUndone, name)
		fx.note("ignored", name, "its undo fits several commands, and may name the wrong one: give each a name of its own")
	}
}

package saga

import (
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/daybook-go/daybook/internal/command/refusals"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// A flow can give up with an effect left: it has sent no undo for a command, the command succeeds too late for any
// reaction, or its undo fails. The instance is then stuck, unless the flow has declared that the command needs no undo.

// leftExtra plus a name is set in Instance.Extra once a command of that name that needs an undo has lost its step. It is
// stored.
const leftExtra = "left:"

// NothingToUndo declares that the commands or calls sent so far under that name and [Item] have left no effect, or one that
// stays. For example, their event has reported a refusal, or another command has reversed them. It also resolves their
// failed undo. If that holds for every command of a name, list it in [Flow.Notifications] instead.
func (fx *Effects) NothingToUndo(name string) {
	name, item := fx.splitName(name)
	if s := fx.i.Step(name); s == nil || s.Intent == 0 {
		fx.fail(fmt.Errorf("saga: %s: NothingToUndo %q: no such command was sent", fx.i.Ref, name))
		return
	}
	if item == "" {
		delete(fx.i.Extra, leftExtra+name)
	}
	for n := range fx.i.Steps {
		s := &fx.i.Steps[n]
		if stepBase(s.Name) != name || s.Item != item && (s.Item != "" || s.Target() != item) { // see [Effects.commandsMeant]
			continue
		}
		s.Settled = true
		if s.State == flow.UndoFailed {
			s.State = flow.Undone
			fx.clearStuck(s.Name)
			fx.note("undone", s.Name, "nothing to undo")
		}
	}
}

func (m *flowMachine) notifies(name string) bool { return slices.Contains(m.notifications, name) }

// leavesEffect reports whether a command or call has run, or may have, and nothing has undone or excused that.
func (fx *Effects) leavesEffect(s *flow.Step) bool {
	if s.Intent == 0 || s.Settled || s.Outlives || followsUndo(s) || s.HandedToUndo() || fx.m.notifies(stepBase(s.Name)) {
		return false
	}
	if s.State == flow.Refused {
		state, _, _ := flow.RefusalOf(s.Text)
		return s.Answered || !wasRefused(s) && state != flow.ReplyExpired
	}
	return s.State == flow.Done || s.Answered || s.Marked || s.Attempts > 0
}

// rememberEffect keeps the effect of a command or call whose step is about to be removed or used again.
func (fx *Effects) rememberEffect(s *flow.Step) {
	if fx.leavesEffect(s) {
		fx.i.Extra[leftExtra+stepBase(s.Name)] = "1"
	}
}

// noteEffect precedes the reactions to an input. It reports whether that is a result which the flow no longer awaits, and
// which shows a possible effect. If so, it keeps that fact for the ending.
func (fx *Effects) noteEffect() bool {
	o, r := fx.in.Origin, fx.in.Reply
	s := fx.i.Step(o.Step)
	if r == nil || s == nil || o.Direction != flow.Do {
		return false
	}
	mayHaveRun := r.State == flow.ReplyDone || r.State == flow.ReplyFailed || r.Effect.NeedsUndo() ||
		r.Effect == refusals.Unknown || r.Effect == refusals.Interrupted
	switch {
	case !mayHaveRun, o.Intent == s.Intent && s.State == flow.Waiting && !flowEnded(fx.i):
		return false
	case o.Intent == s.Intent:
		s.Answered = true
	case !s.Call && o.Intent != s.Undoes && !fx.m.notifies(s.Name): // a call reports its own late success
		fx.i.Extra[leftExtra+s.Name] = "1"
	}
	return true
}

// holdEffect makes an instance that has given up stuck, if a step or an earlier command of its name leaves an effect.
func (fx *Effects) holdEffect(step string) {
	s := fx.i.Step(step)
	name, sent := stepBase(step), s.Sent
	report := step
	switch {
	case s.Call:
	case s.Item != "" && !s.Replaced:
		report = Item(name, s.Item)
	case s.IsSibling():
		report = Item(name, strconv.Itoa(s.Intent))
	}
	if fx.leavesEffect(s) {
		s.Settled = true
		if !isStuck(fx.i, s) {
			fx.reportEffect(report, Item(name, s.Item)+" ("+sent+")")
		}
	}
	if fx.i.Extra[leftExtra+name] != "" {
		delete(fx.i.Extra, leftExtra+name)
		if !fx.m.notifies(name) {
			fx.reportEffect(Item(name, "earlier"), "an earlier "+name)
		}
	}
}

func (fx *Effects) reportEffect(step, command string) {
	if fx.endedByHand() {
		return
	}
	fx.report(flow.LateStep+step, command+" may have had an effect, but the flow has ended as compensated without undoing it: "+
		"undo it manually, and answer this step; let the flow undo it, list it in Flow.Notifications, or call NothingToUndo")
}

// endedByHand reports whether an operator is ending the flow without undoing anything.
func (fx *Effects) endedByHand() bool { return fx.cancelledByHand() && len(fx.m.cancels) == 0 }

// endedCompensated reports whether a reaction has ended the instance as compensated.
func endedCompensated(i *flow.Instance) bool {
	return i.State == flow.Compensated || flow.State(i.Extra[flow.EndingExtra]) == flow.Compensated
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

// reactToFailedUndo calls the reactions to an undo that has not succeeded. Unless they resolve it, the instance is stuck.
func (fx *Effects) reactToFailedUndo(r Reply, text string) error {
	if err := fx.run(fx.m.replies, reactionInput{reply: r}); err != nil {
		return err
	}
	s := fx.i.Step(flow.StepOf(fx.i.Steps, r.Name, flow.Undo, r.Attempt))
	if s.State == flow.UndoFailed && !isStuck(fx.i, s) {
		fx.markStuck(s.Name, flow.CompensationFailed, text)
	}
	return nil
}

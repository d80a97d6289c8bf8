package saga

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// ReactCall declares a function that the reactions of a [Flow] can call by name, with [Effects.Call], and the reaction to
// its result. It needs no command type, handler or event:
//
//	saga.ReactCall("charge", billing.Charge, Subscription.paid).OnRefusal(Subscription.declined)
//
// f and opts follow the rules of [Call]. then is called once for each call that succeeds. If it is nil, the result is
// discarded.
//
// Any other outcome makes the instance stuck, unless it is a refusal and the call has an [Reaction.OnRefusal]. That
// includes a result that cannot be stored. An operator can retry the call, with the same key unless it was refused, or
// supply its result. The flow keeps reacting to other inputs meanwhile.
func ReactCall[S, R any](name string, f func(context.Context, S, Invocation) (R, error), then func(S, R, *Effects) S, opts ...bus.TypeOption) Reaction[S] {
	r := Reaction[S]{kind: callReaction, name: name, do: Call(f, nil, opts...)}
	if then != nil {
		r.do = Call(f, func(s S, _ R) S { return s }, opts...) // only a call with a fold keeps its result
		r.run = func(s S, in reactionInput, fx *Effects) (S, error) { return then(s, in.payload.(R), fx), nil }
	}
	return r
}

// OnRefusal returns a copy of a [ReactCall] that calls f when its function refuses. code is the argument of bus.Refuse.
func (r Reaction[S]) OnRefusal(f func(state S, code string, fx *Effects) S) Reaction[S] {
	r.refused = f
	return r
}

// WithRetry returns a copy of a [ReactCall] whose function and undo are retried by a policy, as with [Step.Retry]. The
// default is the dispatcher's policy, which lasts 15 minutes in an App.
func (r Reaction[S]) WithRetry(policy Retry) Reaction[S] {
	r.retry = policy
	return r
}

// WithUndo returns a copy of a [ReactCall] that [Effects.UndoCall] can compensate. undo is a [Call] without a fold. It
// finds the call's key in [Invocation.Undoes].
//
// If the call returns after UndoCall, undo gets the state that the reaction to the result returns. The flow keeps neither
// that state nor the reaction's effects. A call that never returns has no result.
func (r Reaction[S]) WithUndo(undo Command[S]) Reaction[S] {
	r.undo = undo
	return r
}

// Call calls the function of the [ReactCall] of that name, with the state that the reaction returns. Each Call has a new
// [Invocation.Key], which all its attempts keep.
//
// A name has one open call, as it has one open command. To have several, give each an [Item], which the function finds in
// [Invocation.Item]. More than [MaxItems] unresolved calls of a name are an invalid effect.
func (fx *Effects) Call(name string) {
	name, item := fx.splitName(name)
	call := fx.m.calls[name]
	if call == nil {
		fx.fail(fmt.Errorf("saga: %s: call %q: nothing declares it: add a ReactCall", fx.i.Ref, name))
		return
	}
	place := 1
	for n := range fx.i.Steps {
		s := &fx.i.Steps[n]
		if !s.Call || stepBase(s.Name) != name {
			continue
		}
		if s.Item == item && (s.State == flow.Waiting || s.State == flow.RetryLater) {
			fx.failOpen(s)
			return
		}
		s.Replaced = s.Replaced || s.Item == item
		place = max(place, s.Place+1)
	}
	s := fx.freeStep(name, item, call)
	if s == nil {
		fx.fail(fmt.Errorf("saga: %s: call %q: %d earlier calls are unresolved: retry or answer them", fx.i.Ref, name, MaxItems))
		return
	}
	fx.rememberEffect(s)
	s.Item = item
	s.Place = place
	s.Replaced = false
	fx.startCall(s, call)
}

// UndoCall compensates the latest [Effects.Call] of that name and [Item], with the function of [Reaction.WithUndo]. If
// that call has not begun, it never will, and the flow does not react to its result. A call that was refused or already
// has an undo is left alone.
//
// The success of the undo is passed to [ReactReply]. Its failure makes the instance stuck.
func (fx *Effects) UndoCall(name string) {
	name, item := fx.splitName(name)
	call, s := fx.m.calls[name], cmp.Or(fx.latestCall(name, item), fx.latestCall(name, "")) // the calls of release 0.7 have no items
	switch {
	case call == nil || call.undo == nil:
		fx.fail(fmt.Errorf("saga: %s: undo call %q: it has no undo: declare one with ReactCall and WithUndo", fx.i.Ref, name))
	case s == nil:
		fx.fail(fmt.Errorf("saga: %s: undo call %q: no such call was made", fx.i.Ref, name))
	case !callNeedsUndo(s):
		fx.note("skipped", s.Name, "nothing is left to undo")
	default:
		fx.startUndo(s, call, nil)
	}
}

// flowCall is a compiled [ReactCall].
type flowCall struct {
	do, undo          *callPlan      // undo is nil without WithUndo
	returned, refused []reactionPlan // each has at most one
	retry             Retry
}

func checkCallReaction[S any](c *validator, f *Flow[S], n int) {
	r := f.Reactions[n]
	if !stepNamePattern.MatchString(r.name) || flow.IsFinalStep(r.name) {
		c.addError("", "use 1 to 48 of a-z, 0-9 and dashes, and neither completed nor compensated", "field Reactions: %q is not a valid name for a call", r.name)
	}
	if slices.ContainsFunc(f.Reactions[:n], func(other Reaction[S]) bool { return other.kind == callReaction && other.name == r.name }) {
		c.addError(r.name, "give each ReactCall its own name", "the call is declared twice")
	}
	for _, other := range f.Reactions {
		if step, ok := retriedStep(other.name); other.kind == timerReaction && ok && stepBase(step) == r.name {
			c.addError(r.name, "rename the timer", "the call needs the name of the timer %q for its retries", other.name)
		}
	}
	c.checkCall(r.name, "Do", r.do.call)
	checkRetry(c, r.name, "WithRetry", r.retry)
	if r.undo.call != nil {
		c.checkCall(r.name, "WithUndo", r.undo.call)
	} else if r.undo.isSet() {
		c.addError(r.name, "pass a saga.Call", "field WithUndo: only a Call gets the key of the call that it undoes")
	}
}

func compileCall[S any](r Reaction[S]) *flowCall {
	call := &flowCall{do: compileCommand(r.do).call, undo: compileCommand(r.undo).call, retry: r.retry}
	if r.run != nil {
		call.returned = []reactionPlan{r.plan}
	}
	if r.refused != nil {
		call.refused = []reactionPlan{func(state any, in reactionInput, fx *Effects) (any, error) {
			return r.refused(state.(S), in.reply.Code, fx), nil
		}}
	}
	return call
}

// bindCalls names the calls of a flow, and returns their handlers.
func (m *flowMachine) bindCalls(c *validator) (calls []flow.Call) {
	for _, name := range slices.Sorted(maps.Keys(m.calls)) {
		call := m.calls[name]
		calls = append(calls, m.bindCall(c, name, "Do", name, call.do, false))
		if call.undo != nil {
			calls = append(calls, m.bindCall(c, name, "Undo", name+".undo", call.undo, true))
		}
	}
	return calls
}

// stepBase returns the name that a flow has given to a step such as "charge:2" or "pay#1".
func stepBase(step string) string {
	name, _ := flow.SplitItem(step)
	return flow.CommandName(name)
}

// retriedStep returns the step that a timer would retry, if its name has that form.
func retriedStep(timer string) (string, bool) {
	if step, ok := strings.CutSuffix(timer, flow.RetryTimer); ok {
		return step, true
	}
	return strings.CutSuffix(timer, flow.UndoTimer)
}

// wasRefused reports whether the latest command of a step has definitely had no effect.
func wasRefused(s *flow.Step) bool {
	return s.State == flow.Refused && flow.IsRefusal(s.Text)
}

// freeStep returns the step for a new call, or nil if there are too many. The steps of resolved calls are used again, so
// that the progress of a flow does not grow with its age. That of another item comes last, because it can still be undone.
func (fx *Effects) freeStep(name, item string, call *flowCall) (oldest *flow.Step) {
	step := name
	for n := 2; n <= MaxItems+1; n++ {
		s := fx.i.Step(step)
		if s == nil {
			fx.i.Steps = append(fx.i.Steps, flow.Step{Name: step})
			return fx.i.Step(step)
		}
		resolved := s.State == flow.Done || s.State == flow.Undone ||
			s.State == flow.Refused && !isStuck(fx.i, s) || wasRefused(s) && len(call.refused) > 0
		switch {
		case s.Intent == 0, resolved && s.Item == item:
			return s
		case resolved && (oldest == nil || s.Place < oldest.Place):
			oldest = s
		}
		step = flow.ItemStep(name, strconv.Itoa(n))
	}
	return oldest
}

// latestCall returns the step of the latest call of a name and item, or nil. Release 0.7 gave the calls of one reaction
// the same place. Among those, it prefers the ones that are left to undo.
func (fx *Effects) latestCall(name, item string) (latest *flow.Step) {
	for n := range fx.i.Steps {
		switch s := &fx.i.Steps[n]; {
		case !s.Call || stepBase(s.Name) != name || s.Item != item:
		case latest == nil, s.Place > latest.Place, s.Place == latest.Place && callNeedsUndo(s):
			latest = s
		}
	}
	return latest
}

func callNeedsUndo(s *flow.Step) bool { return !wasRefused(s) && !followsUndo(s) }

// startCall makes a call with a new intent, and therefore a new key.
func (fx *Effects) startCall(s *flow.Step, call *flowCall) {
	*s = flow.Step{
		Name: s.Name, State: flow.Waiting, Intent: s.Intent + 1, UndoIntent: s.UndoIntent, Undoes: s.Undoes, Place: s.Place,
		Item: s.Item, Replaced: s.Replaced, Outlives: s.Outlives, Call: true, LacksResult: len(call.returned) > 0, BeganAt: fx.now, SentAt: fx.now,
	}
	fx.clearStuck(s.Name)
	fx.deferCall("sent", call.do, nil, s.Intent, flow.Command{Step: s.Name, Direction: flow.Do, Intent: s.Intent, Retry: call.retry.remaining(0)})
}

// startUndo undoes the latest call of a step. The undo gets state, or the instance's state if that is nil.
func (fx *Effects) startUndo(s *flow.Step, call *flowCall, state any) {
	fx.cancelRetries(s)
	fx.closeDo(s.Name, s.Intent)
	fx.clearStuck(s.Name)
	s.State = flow.Undoing
	s.UndoIntent++
	s.Undoes = s.Intent
	s.UndoAttempts = 0
	s.SentAt = fx.now
	fx.deferCall("undo", call.undo, state, s.Intent, flow.Command{
		Step: s.Name, Direction: flow.Undo, Intent: s.UndoIntent, Undoes: flow.CommandID(fx.i.Ref, s.Name, flow.Do, s.Intent),
		Retry: call.retry.remaining(0),
	})
}

// deferredCall is a call whose payload is unknown until the reaction has returned the state.
type deferredCall struct {
	plan           *callPlan
	state          any // nil for the instance's state
	keyIntent      int
	command, entry int // its places among the commands and in the history
}

func (fx *Effects) deferCall(entryKind string, plan *callPlan, state any, keyIntent int, c flow.Command) {
	fx.deferred = append(fx.deferred, deferredCall{plan, state, keyIntent, len(fx.fx.Commands), len(fx.fx.History)})
	fx.fx.Commands = append(fx.fx.Commands, c)
	fx.note(entryKind, c.Step, "")
}

// prepareCalls gives the deferred calls the current state.
func (fx *Effects) prepareCalls() error {
	for _, d := range fx.deferred {
		c := &fx.fx.Commands[d.command]
		if d.state == nil {
			d.state = fx.i.Data
		}
		sent, err := fx.prepareCall(c, d.plan, d.state, d.keyIntent, fx.i.Step(c.Step).Item)
		if err != nil {
			return err
		}
		fx.i.Step(c.Step).Sent = sent
		fx.fx.History[d.entry].Text = sent
	}
	return nil
}

// Mismatch returns an error if the instance has an unresolved call or undo that the definition lacks, or awaits a command
// whose name is now that of a call.
func (m *flowMachine) Mismatch(i *flow.Instance) error {
	for n := range i.Steps {
		s := &i.Steps[n]
		resolved := s.State == flow.Done || s.State == flow.Undone || s.State == flow.Skipped || s.State == flow.Refused && !isStuck(i, s)
		if s.Intent == 0 || resolved || i.State.Over() && !s.OpenAfterEnd() {
			continue
		}
		switch call := m.calls[stepBase(s.Name)]; {
		case !s.Call && call != nil:
			return mismatchError(i, "a command instead of the call", stepBase(s.Name))
		case s.Call && call == nil:
			return mismatchError(i, "call", stepBase(s.Name))
		case s.Call && undoing(s) && call.undo == nil:
			return mismatchError(i, "the undo of call", stepBase(s.Name))
		}
	}
	return nil
}

// RetryOf implements [flow.RetryPolicies].
func (m *flowMachine) RetryOf(i *flow.Instance, o flow.Origin) flow.Retry {
	call, s := m.calls[stepBase(o.Step)], i.Step(o.Step)
	switch {
	case call == nil || s == nil: // a command has no policy
		return flow.Retry{}
	case o.Direction == flow.Undo:
		return call.retry.remaining(s.UndoAttempts)
	}
	return call.retry.remaining(s.Attempts)
}

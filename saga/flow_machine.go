package saga

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

type flowMachine struct {
	baseMachine
	byCause map[string][]reactionPlan // React, by event type
	byKey   map[string][]reactionPlan // ReactKey, by event type
	timers  map[string][]reactionPlan // ReactTimer, by timer name
	calls   map[string]*flowCall      // ReactCall, by name
	replies []reactionPlan
	cancels []reactionPlan

	notifications []string
}

type reactionPlan func(state any, in reactionInput, fx *Effects) (any, error)

func (f Flow[S]) define() *definition {
	c := &validator{saga: f.Name, version: f.Version, catalog: f.Events}
	checkFlow(c, &f)
	m := f.compile()
	m.state = stateChain[S](c, f.StateUpcasters)
	parts := flow.Parts{Machine: m, State: m.state, Calls: m.bindCalls(c), StartTypes: slices.Collect(maps.Keys(m.starts))}
	return c.definition(parts, m.diagram)
}

func checkFlow[S any](c *validator, f *Flow[S]) {
	c.checkCommon()
	checkState[S](c)
	checkStart(c, f.Start)
	if len(f.Reactions) == 0 {
		c.addError("", "add a reaction", "field Reactions is empty")
	}
	if f.Notifications == nil {
		c.asked = append(c.asked, flow.Question{
			Case: "a flow could have several commands of one name open, and could end as compensated over an effect; " +
				"such a reaction would now fail, and such an instance would be stuck",
			Remedy: `give commands and calls that overlap an item each, as in fx.Send(saga.Item("pay", id), to, command); ` +
				`then list those that need no undo, as in Notifications: []string{"mail"}, or write Notifications: []string{}`,
		})
	}
	for _, name := range f.Notifications {
		if !stepNamePattern.MatchString(name) {
			c.addError("", "list the names that Send or Call get, without items", "field Notifications: %q is not the name of a command", name)
		}
	}
	for n, r := range f.Reactions {
		if r.kind != callReaction && (r.refused != nil || r.undo.isSet() || r.retry != Retry{}) {
			c.addError("", "use them only on a ReactCall", "field Reactions: a reaction has OnRefusal, WithRetry or WithUndo, but no function to call")
		}
		switch {
		case r.kind == 0:
			c.addError("", "create it with React, ReactKey, ReactTimer, ReactCall, ReactReply or ReactCancel", "field Reactions has a zero value")
			continue
		case r.kind == callReaction:
			checkCallReaction(c, f, n)
		case r.run == nil:
			c.addError("", "pass a function", "field Reactions: a reaction has no function")
		case r.kind == timerReaction && (r.name == "" || len(r.name) > 100 || flow.CheckKey(r.name) != nil):
			c.addError("", "use 1 to 100 bytes of text", "field Reactions: %q is not a valid timer name", r.name)
		}
		if r.kind == eventReaction && c.checkEvent("", "Reactions", r.event) {
			c.checkKey("", "Reactions", r.event, r.key)
		}
	}
}

func (f *Flow[S]) compile() *flowMachine {
	m := &flowMachine{
		baseMachine: newBaseMachine[S](f.Name, f.Version, "flow", f.Events, f.Start),
		byCause:     map[string][]reactionPlan{}, byKey: map[string][]reactionPlan{}, timers: map[string][]reactionPlan{},
		calls: map[string]*flowCall{}, notifications: slices.Clone(f.Notifications),
	}
	for _, r := range f.Reactions {
		plan := r.plan
		switch r.kind {
		case eventReaction:
			eventType, ok := m.typeName(r.event)
			switch {
			case !ok:
			case r.key == nil:
				m.byCause[eventType] = append(m.byCause[eventType], plan)
				m.answers[eventType] = true
			default:
				m.byKey[eventType] = append(m.byKey[eventType], plan)
				m.keys[eventType] = append(m.keys[eventType], *r.key)
			}
		case timerReaction:
			m.timers[r.name] = append(m.timers[r.name], plan)
		case callReaction:
			m.calls[r.name] = compileCall(r)
		case replyReaction:
			m.replies = append(m.replies, plan)
		case cancelReaction:
			m.cancels = append(m.cancels, plan)
		}
	}
	m.collectTypes()
	return m
}

func (m *flowMachine) newEffects(ctx context.Context, prep flow.Preparer, i *flow.Instance, in flow.Input) *Effects {
	return &Effects{recorder: newRecorder(ctx, prep, i, in), m: m}
}

func (m *flowMachine) Begin(ctx context.Context, prep flow.Preparer, ref flow.Ref, in flow.Input) (*flow.Instance, flow.Effects, error) {
	i, err := m.startInstance(ref, in)
	if err != nil {
		return nil, flow.Effects{}, err
	}
	fx := m.newEffects(ctx, prep, i, in)
	fx.note("started", "", in.Event.Type)
	i.Extra[streamExtra] = streamDigest(in.Event)
	r := reactionInput{event: in.Event, payload: in.Payload}
	if err = fx.run(m.byCause[in.Event.Type], r); err == nil {
		err = fx.run(m.byKey[in.Event.Type], r)
	}
	if err != nil {
		return nil, flow.Effects{}, err
	}
	if err := fx.finish(); err != nil {
		return nil, flow.Effects{}, err
	}
	return i, fx.fx, nil
}

func (m *flowMachine) React(ctx context.Context, prep flow.Preparer, i *flow.Instance, in flow.Input) (flow.Effects, error) {
	err := m.Mismatch(i)
	if err != nil {
		return flow.Effects{}, err
	}
	in.Origin.Step = flow.StepOf(i.Steps, in.Origin.Step, in.Origin.Direction, in.Origin.Intent)
	fx := m.newEffects(ctx, prep, i, in)
	fx.item = itemOf(i, in.Origin)
	showsEffect := fx.noteEffect()
	switch retried := retryTimerStep(i, in.Timer); {
	case in.Action != nil:
		err = m.onAction(fx)
	case in.Reply != nil && in.Reply.Late():
		err = m.onLateReply(fx, in.Origin, *in.Reply)
	case in.Reply != nil:
		err = m.onReply(fx, in.Origin, *in.Reply)
	case retried != nil && awaitsRetry(retried):
		fx.runAgain(retried)
	case flowEnded(i) && in.ByKey && in.Origin == (flow.Origin{}):
		fx.ignoreAfterEnd(in.Event.Type)
	case retried != nil, flowEnded(i):
		fx.fx.Ignored++
	case in.Event != nil:
		err = m.onEvent(fx)
	case in.Timer != "" && len(m.timers[in.Timer]) == 0:
		err = mismatchError(i, "timer", in.Timer)
	case in.Timer != "":
		fx.note("timer", "", in.Timer)
		fx.markOverdue()
		err = fx.run(m.timers[in.Timer], reactionInput{})
	default:
		err = errors.New("saga: react: there is no input")
	}
	if err != nil {
		return flow.Effects{}, err
	}
	if showsEffect && endedCompensated(i) {
		fx.holdEffect(in.Origin.Step)
	}
	if err := fx.finish(); err != nil {
		return flow.Effects{}, err
	}
	return fx.fx, nil
}

// itemOf returns the item of the command, call or undo that has caused an input.
func itemOf(i *flow.Instance, o flow.Origin) string {
	s := i.Step(o.Step)
	if s == nil || o.Direction == flow.Do && o.Intent != s.Intent || o.Direction == flow.Undo && o.Intent != s.UndoIntent {
		return ""
	}
	return s.Item
}

func (m *flowMachine) onEvent(fx *Effects) error {
	e := fx.in.Event
	if m.Watches(e.Type) && m.StartedIn(fx.i, e) {
		if fx.in.Origin.Step == "" {
			fx.onUnmatched(e.Type)
			return nil
		}
		fx.i.Extra[causedExtra+e.Type] = "1"
	}
	var reactions []reactionPlan
	if fx.in.Origin.Step != "" {
		reactions = append(reactions, m.byCause[e.Type]...)
	}
	if fx.in.ByKey {
		reactions = append(reactions, m.byKey[e.Type]...)
	}
	if len(reactions) == 0 {
		fx.ignore(fx.in.Origin.Step, "no reaction for this event: "+e.Type)
		return nil
	}
	if s := fx.i.Step(fx.in.Origin.Step); s != nil && fx.in.Origin.Direction == flow.Do && fx.in.Origin.Intent == s.Intent {
		s.Answered = true
	} else if fx.in.Origin.Step == "" {
		fx.markCause(e.Metadata.CausationID)
	}
	fx.note("answered", fx.in.Origin.Step, e.Type)
	return fx.run(reactions, reactionInput{event: e, payload: fx.in.Payload})
}

// markCause notes that an open command has run, if it has caused an event that reaches the instance only by its key.
func (fx *Effects) markCause(causation string) {
	for n := range fx.i.Steps {
		if s := &fx.i.Steps[n]; isOpen(s) && flow.CommandID(fx.i.Ref, s.Name, flow.Do, s.Intent).String() == causation {
			s.Answered = true
		}
	}
}

// AnsweredBy implements [flow.AnswerMatcher]. A reaction is not tied to a command, so all sent commands qualify.
func (m *flowMachine) AnsweredBy(i *flow.Instance, eventType string) []string {
	if len(m.byCause[eventType]) == 0 {
		return nil
	}
	var names []string
	for n := range i.Steps {
		if i.Steps[n].Intent > 0 && !i.Steps[n].IsSibling() {
			names = append(names, i.Steps[n].Name)
		}
	}
	return names
}

// onReply records the result of a command and calls the ReactReply reactions.
func (m *flowMachine) onReply(fx *Effects, o flow.Origin, r flow.Reply) error {
	s := fx.i.Step(o.Step)
	if s == nil {
		fx.fx.Ignored++
		return nil
	}
	if o.Direction == flow.Do && o.Intent == s.Intent && s.State == flow.Waiting {
		var held bool
		if r, held = fx.weighReply(s, r); held {
			return nil
		}
	}
	if s.Call {
		return m.onCallReply(fx, s, o, &r)
	}
	text := replyText(&r)
	undo, done := o.Direction == flow.Undo, r.State == flow.ReplyDone
	if flowEnded(fx.i) && !undo && !(s.Outlives && o.Intent == s.Intent) {
		fx.reportSuccess(s, &r)
		fx.onClosedReply(s, &r)
		return nil
	}
	current := !undo && o.Intent == s.Intent || undo && o.Intent == s.UndoIntent
	awaited := current && (!undo && s.State == flow.Waiting || undo && s.State == flow.Undoing)
	switch {
	case awaited:
		fx.endByReply(text)
		fx.recordResult(s, &r, undo)
	case !undo && done && current && s.Carried, undo && current && (s.State == flow.Undone || s.State == flow.UndoFailed && !done):
		fx.fx.Ignored++ // a duplicate, or an operator has already set the result
		return nil
	case !undo && !done:
		fx.ignore(s.Name, fmt.Sprintf("attempt %d: %s, after it had been replaced, undone or answered", o.Intent, text))
		return nil
	default:
		kind := "command"
		if undo {
			kind = "undo"
		} else {
			fx.reportSuccess(s, &r)
		}
		fx.note("late", s.Name, fmt.Sprintf("%s attempt %d: %s", kind, o.Intent, text))
		if current && done && (!undo && s.State == flow.Refused || undo && s.State == flow.UndoFailed) {
			fx.recordResult(s, &r, undo) // a command that had been given up was redriven
			fx.clearStuck(s.Name)
		}
		s.Carried = s.Carried || current && !undo
	}
	if len(m.replies) > 0 && !flowEnded(fx.i) {
		reply := Reply{
			Name: flow.CommandName(o.Step), Item: fx.item, Undo: undo, Attempt: o.Intent, Late: !awaited || s.Replaced,
			State: r.State, Code: r.Code, Reason: r.Reason,
		}
		if undo && awaited && !done {
			return fx.reactToFailedUndo(reply, text)
		}
		return fx.run(m.replies, reactionInput{reply: reply})
	}
	switch {
	case done:
	case undo:
		fx.markStuck(s.Name, flow.CompensationFailed, text)
	case awaited:
		fx.markStuck(s.Name, flow.DeadLetter, text)
	}
	return nil
}

func (fx *Effects) recordResult(s *flow.Step, r *flow.Reply, undo bool) {
	s.EndedAt = fx.now
	text := replyText(r)
	switch {
	case r.State == flow.ReplyDone && undo:
		s.State = flow.Undone
		fx.note("undone", s.Name, text)
	case r.State == flow.ReplyDone:
		s.State, s.Carried = flow.Done, true
		fx.note("answered", s.Name, flow.ExecutedText)
	case undo:
		s.State, s.Text = flow.UndoFailed, text
		fx.note("failed", s.Name, flow.UndoPrefix+text)
	case r.State == flow.ReplyFailed:
		s.State, s.Text = flow.Refused, text
		fx.note("failed", s.Name, text)
	default:
		s.State, s.Text = flow.Refused, text
		fx.note("refused", s.Name, text)
	}
}

func (m *flowMachine) Awaits(i *flow.Instance) string {
	if i.State.Over() {
		return ""
	}
	var waits []string
	for n := range i.Steps {
		if text := describeWait(i, &i.Steps[n]); text != "" {
			waits = append(waits, text)
		}
	}
	if len(waits) == 0 {
		return "an event or a timer"
	}
	return strings.Join(waits, "; ")
}

func (m *flowMachine) Cancellable(i *flow.Instance) bool { return len(m.cancels) > 0 && !flowEnded(i) }

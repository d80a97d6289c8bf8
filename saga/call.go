package saga

import (
	"context"
	"fmt"
	"reflect"
	"slices"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// Invocation identifies one call to the function of a [Call] or [CallOn].
type Invocation struct {
	// Key is the idempotency key to pass to the provider. It is a UUID that differs between databases. It stays the same
	// across retries, crashes, redrives and restores. A step gets a new key only after it was undone or refused, or after
	// one of its Failed events. All undos of one call have the same key, which differs from the call's.
	Key string
	// Undoes is set for an undo. It is the Key of the call to compensate, or the command's ID if the step is a [Send].
	Undoes string
	// Item is the key of the item in a step with [Step.Each], for its call and its undo. In another step of a [Child], it
	// is the key of the child. In a [Flow], it is the [Item] of the call.
	Item string
}

// Call returns a Command that calls f, usually to reach another service. It needs no command type, handler or event:
//
//	{Name: "charge", Do: saga.Call(payments.Charge, Order.charged), Undo: saga.Call(payments.Refund, nil), Deadline: time.Hour}
//
// A dispatcher calls f outside any transaction, with the state as it was when the command was sent. f may run more than
// once, so it must pass [Invocation.Key] to the provider. Its error decides the outcome:
//
//   - nil: the call succeeded.
//   - [bus.Refuse]: the call had no effect. The saga compensates without undoing this step; see [Step.OnRefusal].
//   - [bus.Permanent]: the outcome is unknown, and retries cannot help. The step is undone too.
//   - Any other error, or a panic, is retried with the same key; see [Step.Retry] and [bus.RetryAfter]. After the last
//     attempt, the outcome is unknown.
//
// A write to the store that f makes with its context takes effect once per key, if each attempt makes the same write.
// If f ignores the end of its context and returns after the step was undone, the step is undone again. An undo that
// begins after f has returned finds the result in its state, even if a cancellation or a deadline interrupted the step.
//
// fold returns the state after a successful call, and must be pure. It is applied once per result. If it is nil, the
// result is discarded. It must be nil for an undo or a final command. If the step has Succeeded events, it is done when
// both the result and one of those events have arrived.
//
// A result is stored like the state, and may have personal fields. If it exceeds 1 MiB or cannot be stored or folded,
// the step is not undone: the instance is stuck until an operator retries it with the same key, or supplies the result.
// Keep the stored names of its fields while calls are in progress.
//
// The options that apply are [bus.WithLimit] and [bus.Receiver]. App.Sagas registers f with the bus.
func Call[S, R any](f func(context.Context, S, Invocation) (R, error), fold func(S, R) S, opts ...bus.TypeOption) Command[S] {
	call := &callSpec{result: reflect.TypeFor[R](), options: opts}
	if f != nil {
		call.run = func(ctx context.Context, state any, in Invocation) (any, error) { return f(ctx, state.(S), in) }
	}
	if fold != nil {
		call.fold = func(state, result any) any { return fold(state.(S), result.(R)) }
	}
	return Command[S]{call: call}
}

// callSpec holds the arguments of [Call], without type parameters.
type callSpec struct {
	run     func(ctx context.Context, state any, in Invocation) (any, error)
	fold    func(state, result any) any
	result  reflect.Type
	options []bus.TypeOption
}

// callPlan is a compiled [Call].
type callPlan struct {
	*callSpec
	commandType string
	state       *upcast.Chain // the payload of its commands
	resultPlan
}

// callName describes a call in diagrams and in the history.
const callName = "call"

func (c *validator) checkCall(step, field string, call *callSpec) {
	if call.run == nil {
		c.addError(step, "pass a function to Call", "field %s: Call has no function", field)
	}
	switch {
	case call.fold == nil:
	case field != "Do" && field != "Send":
		c.addError(step, "pass nil as the fold", "field %s: only the result of a step's own call can be folded into the state", field)
	default:
		c.checkResult(step, field, call.result)
	}
}

// bindCalls names the calls of a process, and returns their handlers.
func (m *processMachine) bindCalls(c *validator) (calls []flow.Call) {
	calls = m.bindStepCalls(c, m.root)
	bind := func(field, name string, call *callPlan) {
		if call != nil {
			calls = append(calls, m.bindCall(c, "", field, name, call, false))
		}
	}
	bind("Completed", string(flow.Completed), m.completed.call)
	bind("Compensated", string(flow.Compensated), m.compensated.call)
	bind("CancelRefused", flow.CancelRefusedStep, m.cancelRefused.call)
	return calls
}

// bindStepCalls is bindCalls for the steps of a sequence, and of its children.
func (m *processMachine) bindStepCalls(c *validator, q *sequence) (calls []flow.Call) {
	bind := func(step, field, name string, call *callPlan, undoesCall bool) {
		if call == nil {
			return
		}
		bound := m.bindCall(c, m.pathOf(step), field, name, call, undoesCall)
		bound.Step = step
		if q.part != nil {
			bound = q.part.adapt(bound)
		}
		calls = append(calls, bound)
	}
	for _, s := range q.steps {
		if s.send.call == nil && s.foldsResult() {
			s.send.result.bind(c, m.pathOf(s.name), "Do")
		}
		bind(s.name, "Do", s.name, s.send.call, false)
		bind(s.name, "Undo", s.name+".undo", s.undo.call, s.send.call != nil)
		if s.child != nil {
			calls = append(calls, m.bindStepCalls(c, s.child)...)
		}
	}
	return calls
}

// bindCall gives a call its command type, which ends in name, and returns its handler.
func (m *baseMachine) bindCall(c *validator, step, field, name string, call *callPlan, undoesCall bool) flow.Call {
	call.state = m.state
	call.commandType = fmt.Sprintf("saga.%s.v%d.%s", m.name, m.version, name)
	if call.fold != nil {
		call.bind(c, step, field)
	}
	return flow.Call{
		Type: call.commandType, Saga: m.name, Step: step, Field: field, Payload: m.state, Returns: call.result, Result: call.chain, Options: call.options,
		Run: func(ctx context.Context, state any, key, undoes uuid.UUID, item string) (flow.CallResult, error) {
			in := newInvocation(key, undoes, undoesCall)
			in.Item = item
			return call.invoke(ctx, state, in)
		},
	}
}

// newInvocation derives the keys of a call from its command's target. An undo has the same target as the call that it
// undoes. Providers store the keys, so the derivation must not change.
func newInvocation(target, undoes uuid.UUID, undoesCall bool) Invocation {
	if undoes == uuid.Nil {
		return Invocation{Key: target.String()}
	}
	if undoesCall {
		undoes = target
	}
	return Invocation{Key: uuid.NewSHA1(target, []byte("undo")).String(), Undoes: undoes.String()}
}

// invoke calls the function and encodes its result.
func (c *callPlan) invoke(ctx context.Context, state any, in Invocation) (flow.CallResult, error) {
	result, err := c.run(ctx, state, in)
	if err != nil || c.chain == nil {
		return flow.CallResult{}, err
	}
	return flow.EncodeResult(result), nil
}

// catchPanic returns the error of f, or its panic as an error.
func catchPanic(f func() error) (err error) {
	defer func() {
		if value := recover(); value != nil {
			err = fmt.Errorf("panic: %v", value)
		}
	}()
	return f()
}

// CallOn defines a reactor that calls f once for each event of type E, for example to send a mail:
//
//	var Receipts = saga.CallOn("receipts", orderEvents, mailer.SendReceipt)
//
// f may run more than once for an event, always with the same [Invocation.Key]. Calls run concurrently and in no
// particular order. The event is decoded when f runs, so upcasters and erasures apply.
//
// Errors are retried as for a [Call]. A call that finally fails becomes a dead letter, and a redrive repeats it with
// the same key. So does a refusal, unless you pass the definition to [IgnoreRefusals].
// The options that apply are [bus.WithLimit] and [bus.Receiver].
func CallOn[E any](name string, events *eventstore.Catalog, f func(context.Context, Event[E], Invocation) error, opts ...bus.TypeOption) Definition {
	c := &validator{saga: name, version: 1, catalog: events}
	c.checkCommon()
	if f == nil {
		c.addError("", "pass a function", "CallOn has no function")
	}
	m := &reactorMachine{reader: reader{name: name, version: 1, catalog: events}, callType: "saga." + name}
	if c.checkEvent("", "f", reflect.TypeFor[E]()) {
		eventType, _ := inner.Of(events).TypeName(reflect.TypeFor[E]())
		m.types = []string{eventType}
	}
	call := flow.Call{Type: m.callType, Saga: name, Field: "f", Payload: stateChain[calledEvent](c, nil), Options: opts}
	call.Takes = reflect.TypeFor[Event[E]]()
	call.Argument = func(payload any, item string) (event any, _ string, err error) {
		err = m.callWithEvent(payload.(calledEvent), uuid.Nil, func(part flow.EventPart, _ Invocation) (err error) {
			event, err = typedEvent[E](part.Payload, part.Event)
			return err
		})
		return event, item, err
	}
	call.Run = func(ctx context.Context, payload any, key, _ uuid.UUID, _ string) (flow.CallResult, error) {
		return flow.CallResult{}, m.callWithEvent(payload.(calledEvent), key, func(part flow.EventPart, in Invocation) error {
			e, err := typedEvent[E](part.Payload, part.Event)
			if err != nil {
				return err
			}
			return f(ctx, e, in)
		})
	}
	c.asked = append(c.asked, callOnQuestion)
	return c.definition(flow.Parts{Reactor: m, StartTypes: m.types, Calls: []flow.Call{call}}, m.diagram)
}

// calledEvent is the payload of the commands of a [CallOn]. It is stored, so its field names must not change.
type calledEvent struct {
	Event eventCopy
	Part  uuid.UUID // the ID of the part to pass to the function, or zero if the event is not split
}

// callRequest returns the request that calls the function of a [CallOn] with an event.
func (m *reactorMachine) callRequest(part flow.EventPart) (flow.CallRequest, error) {
	called := calledEvent{Event: copyEvent(part.StoredEvent())}
	if part.Split {
		called.Part = part.Event.ID
	}
	data, err := eventstore.Msgpack.Marshal(called)
	seed := flow.ReactorCommandID(m.name, flow.Trigger(part.Event), 0)
	return flow.CallRequest{Type: m.callType, Seed: seed, ContentType: eventstore.Msgpack.ContentType(), Data: data}, err
}

// callWithEvent decodes the event of a [CallOn], and passes the requested part to f. If an upcaster that splits the event
// was added after the call was sent, f gets each part, with its own key.
func (m *reactorMachine) callWithEvent(called calledEvent, key uuid.UUID, f func(flow.EventPart, Invocation) error) error {
	parts, err := flow.Expand(m, called.Event.recorded())
	if err != nil {
		return err
	}
	parts = slices.DeleteFunc(parts, func(p flow.EventPart) bool { return called.Part != uuid.Nil && called.Part != p.Event.ID })
	if len(parts) == 0 {
		return bus.Permanent(fmt.Errorf("saga: reactor %q: event %s no longer decodes to the %s that caused the call: "+
			"restore its upcasters, or discard the dead letter", m.name, called.Event.ID, m.types[0]))
	}
	for n, part := range parts {
		in := Invocation{Key: key.String()}
		if n > 0 {
			in.Key = uuid.NewSHA1(key, part.Event.ID[:]).String()
		}
		if err := f(part, in); err != nil {
			return err
		}
	}
	return nil
}

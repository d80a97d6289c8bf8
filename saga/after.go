package saga

import (
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/flow"
)

// Trigger maps an event type to the commands that a saga sends for it. Create one with [When] or [WhenEach].
type Trigger struct {
	event    reflect.Type
	payload  reflect.Type // nil for WhenEach, whose commands may have any type
	multiple bool
	build    func(payload any, r *eventstore.RecordedEvent, send func(to string, command any)) error
}

// When returns a trigger that sends one command for each event of type E. The function f returns the command and its
// target, and must be pure.
func When[E, C any](f func(Event[E]) (to string, command C)) Trigger {
	t := Trigger{event: reflect.TypeFor[E](), payload: reflect.TypeFor[C]()}
	if f != nil {
		t.build = WhenEach(func(e Event[E], send func(string, any)) { send(f(e)) }).build
	}
	return t
}

// WhenEach returns a trigger that sends any number of commands for each event of type E. The function f calls send once
// per command, and must be pure. Only [NewReactor] accepts this trigger.
func WhenEach[E any](f func(e Event[E], send func(to string, command any))) Trigger {
	t := Trigger{event: reflect.TypeFor[E](), multiple: true}
	if f != nil {
		t.build = func(payload any, r *eventstore.RecordedEvent, send func(string, any)) error {
			e, err := typedEvent[E](payload, r)
			if err == nil {
				f(e, send)
			}
			return err
		}
	}
	return t
}

// AfterOption is an option of [After]. Create one with [Spread].
type AfterOption struct{ spread time.Duration }

// Spread adds jitter of up to window to the delay, so that a burst of events does not cause a burst of commands. The
// jitter is a hash of the instance key: it is uniform over the window, and always the same for one run. A zero window
// adds none.
func Spread(window time.Duration) AfterOption { return AfterOption{spread: window} }

// Unless lists the events that cancel a delayed command. See [After].
func Unless(keys ...AnyKey) Cancel { return Cancel{keys: keys} }

// Cancel is the set of events that cancel a delayed command. Create one with [Unless]. The zero value is empty.
type Cancel struct{ keys []AnyKey }

// After defines a delayed command. It is sent d after an event, unless another event cancels it first:
//
//	var CancelUnpaid = saga.After("cancel-unpaid", 15*time.Minute, events,
//		saga.When(func(e saga.Event[OrderPlaced]) (string, CancelOrder) { return e.Stream.ID, CancelOrder{"not paid"} }),
//		saga.Unless(payment))
//
// The delay counts from the time the event was recorded, by the store's clock. The instance key is the command's
// target. Further start events for that key are ignored until the command has been executed.
//
// A command that its handler refuses ends the instance normally. A command that fails is retried indefinitely, with a
// backoff of up to 60 s.
//
// A delayed command has no versions. If you add an event type to it, deploy the change to every process before any
// event of that type is appended.
func After(name string, d time.Duration, events *eventstore.Catalog, when Trigger, unless Cancel, options ...AfterOption) Definition {
	var spread time.Duration
	for _, o := range options {
		spread = o.spread
	}
	c := &validator{saga: name, version: 1, catalog: events}
	c.checkCommon()
	c.checkTrigger("when", when)
	switch {
	case when.multiple:
		c.addError("", "use When", "a delayed command is one command, but WhenEach sends any number")
	case d <= 0:
		c.addError("", "use a positive duration, or NewReactor", "the delay %v is not positive", d)
	}
	checkDuration(c, "", "Spread", spread)
	m := &afterMachine{baseMachine: newBaseMachine[delayed](name, 1, "after", events, Start[delayed]{}), delay: d, spread: spread, when: when}
	m.state = stateChain[delayed](c, nil)
	if eventType, ok := m.typeName(when.event); ok {
		m.starts[eventType] = startPlan{}
	}
	for _, k := range unless.keys {
		if k == nil {
			c.addError("", "create it with KeyOf", "Unless has a nil key")
			continue
		}
		key := k.key()
		if !c.checkEvent("", "Unless", key.event) {
			continue
		}
		c.checkKey("", "Unless", key.event, &key)
		eventType, _ := m.typeName(key.event)
		if key.event == when.event {
			c.addError("", "use two different event types", "%s both starts and cancels the delayed command", key.event)
		}
		m.keys[eventType] = append(m.keys[eventType], key)
	}
	m.collectTypes()
	return c.definition(flow.Parts{Machine: m, StartTypes: slices.Collect(maps.Keys(m.starts))}, m.diagram)
}

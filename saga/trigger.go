package saga

import (
	"reflect"

	"github.com/daybook-go/daybook/eventstore"
)

// Trigger maps an event type to the commands that a saga sends for it. Create one with [When] or [WhenEach].
type Trigger struct {
	event    reflect.Type
	payload  reflect.Type // nil for WhenEach, whose commands may have any type
	multiple bool
	refusals refusalMeaning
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

func (c *validator) checkTrigger(field string, t Trigger) {
	if !c.checkEvent("", field, t.event) {
		return
	}
	if t.build == nil {
		c.addError("", "pass a function", "field %s: the trigger of %s has no function", field, t.event)
	}
	if t.payload != nil {
		checkCommand(c, "", field, Command[struct{}]{payload: t.payload, build: func(struct{}, string) (string, any) { return "", nil }})
	}
}

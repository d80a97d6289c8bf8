package saga

import (
	"reflect"

	"github.com/daybook-go/daybook/eventstore"
)

// Answer declares an event that reports the outcome of a step, and how that event changes the state. Create one with
// [On] or [OnKey]. It is immutable and safe for concurrent use.
type Answer[S any] struct {
	event reflect.Type
	key   *untypedKey // nil if the event is matched by its causation ID
	fold  func(S, any, *eventstore.RecordedEvent) (S, error)
}

// On matches the events of type E that the step's command caused, according to their Metadata.CausationID. A bus sets
// that ID automatically.
//
// The function fold returns the state after the event, and must be pure. It is applied once per answer; duplicates are
// ignored.
func On[S, E any](fold func(S, Event[E]) S) Answer[S] {
	a := Answer[S]{event: reflect.TypeFor[E]()}
	if fold != nil {
		a.fold = func(s S, payload any, r *eventstore.RecordedEvent) (S, error) {
			e, err := typedEvent[E](payload, r)
			if err != nil {
				return s, err
			}
			return fold(s, e), nil
		}
	}
	return a
}

// OnKey matches the events of type E by instance key, whatever caused them. Use it for answers from external systems,
// such as webhooks. An answer that arrives before its step starts is stored. The step then uses that answer and does
// not send its command.
//
// An answer matched by key does not identify an attempt, so it applies to the latest one. If a late answer to an undone
// attempt must be recognized as such, pass the command's ID through the external system and use [On].
func OnKey[S, E any](key Key[E], fold func(S, Event[E]) S) Answer[S] {
	a := On(fold)
	k := key.key()
	a.key = &k
	return a
}

package saga

import (
	"fmt"
	"reflect"

	"github.com/daybook-go/daybook/eventstore"
)

// Event is an alias of [eventstore.Event]: a decoded payload, with its ID, stream, position and metadata.
// Metadata.CausationID is the ID of the command that caused the event.
type Event[E any] = eventstore.Event[E]

// Key maps an event of type E to the key of a saga instance. Create one with [KeyOf]. It is immutable and safe for
// concurrent use.
//
// A run receives by key the events that follow its start event in the log. If the start event is blocked, or a
// broker delivers it late, those events are stored until the run starts. For the same two reasons, events with
// different partition keys may arrive out of log order.
//
// The first run of a key also receives the success of a [Wait] that another stream has recorded up to an hour before the
// start event. A finding reports the other events that precede a start, and those whose key gets no instance.
type Key[E any] struct{ of func(Event[E]) string }

// KeyOf returns a Key for events that the saga's commands did not cause, such as webhooks and user actions. The
// function must be pure. It returns "" if the event concerns no instance. A key is text of at most 400 bytes, usually
// an ID; any other key causes an [*eventstore.InvalidError].
func KeyOf[E any](of func(Event[E]) string) Key[E] { return Key[E]{of} }

// AnyKey is a [Key] of any event type. No other type implements it.
type AnyKey interface{ key() untypedKey }

// untypedKey is a [Key] without its type parameter.
type untypedKey struct {
	event reflect.Type
	of    func(payload any, r *eventstore.RecordedEvent) (string, error) // nil if KeyOf was given nil
}

func (k Key[E]) key() untypedKey {
	untyped := untypedKey{event: reflect.TypeFor[E]()}
	if k.of != nil {
		untyped.of = func(payload any, r *eventstore.RecordedEvent) (string, error) {
			e, err := typedEvent[E](payload, r)
			if err != nil {
				return "", err
			}
			return k.of(e), nil
		}
	}
	return untyped
}

func typedEvent[E any](payload any, r *eventstore.RecordedEvent) (Event[E], error) {
	p, ok := payload.(E)
	if !ok {
		return Event[E]{}, fmt.Errorf("saga: the catalog decodes %q as %T, not %s", r.Type, payload, reflect.TypeFor[E]())
	}
	return Event[E]{
		Payload: p, ID: r.ID, Stream: r.ShortStream(), Version: r.Version, Position: r.Position,
		RecordedAt: r.RecordedAt, Metadata: r.Metadata,
	}, nil
}

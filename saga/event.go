package saga

import (
	"fmt"
	"reflect"

	"github.com/daybook-go/daybook/eventstore"
)

// Event is an alias of [eventstore.Event]: a decoded payload, with its ID, stream, position and metadata.
// Metadata.CausationID is the ID of the command that caused the event.
type Event[E any] = eventstore.Event[E]

// Key maps an event of type E to the key of a saga instance. Create one with [KeyOf] or [ItemKeyOf]. It is
// immutable and safe for concurrent use.
//
// A run receives by key the events that follow its start event in the log. If the start event is blocked, or a
// broker delivers it late, those events are stored until the run starts. For the same two reasons, events with
// different partition keys may arrive out of log order.
//
// An event that precedes the start event makes the instance stuck, unless [Key.Earlier] or [Step.Earlier] declares whether
// it counts. A finding reports the events whose key gets no instance.
type Key[E any] struct {
	of, item  func(Event[E]) string
	namesItem bool
	earlier   EarlierAnswers
}

// Earlier returns a copy of the key that declares whether an instance receives the events that were recorded before its
// start event. In a [Wait], [Step.Earlier] decides instead.
func (k Key[E]) Earlier(meaning EarlierAnswers) Key[E] {
	k.earlier = meaning
	return k
}

// KeyOf returns a Key for events that the saga's commands did not cause, such as webhooks and user actions. The
// function must be pure. It returns "" if the event concerns no instance. A key is text of at most 400 bytes, usually
// an ID; any other key causes an [*eventstore.InvalidError].
func KeyOf[E any](of func(Event[E]) string) Key[E] { return Key[E]{of: of} }

// ItemKeyOf is [KeyOf] for an answer of a step with [Step.Each], or of a step inside a [Child]. The function also returns
// the key of the item or child, as Each does:
//
//	bySeller := saga.ItemKeyOf(func(e saga.Event[Accepted]) (key, item string) { return e.Stream.ID, e.Payload.Seller })
//
// An answer that arrives before its item starts is stored. A step holds at most 200 of them for items that it does not
// know yet. An answer for an item that the instance does not run is dropped, and the finding saga-answer-unmatched
// reports that.
func ItemKeyOf[E any](of func(Event[E]) (key, item string)) Key[E] {
	k := Key[E]{namesItem: true}
	if of == nil {
		return k
	}
	k.of = func(e Event[E]) string {
		key, _ := of(e)
		return key
	}
	k.item = func(e Event[E]) string {
		_, item := of(e)
		return item
	}
	return k
}

// AnyKey is a [Key] of any event type. No other type implements it.
type AnyKey interface{ key() untypedKey }

// untypedKey is a [Key] without its type parameter.
type untypedKey struct {
	event     reflect.Type
	of, item  eventReader[string] // nil if KeyOf was given nil; only ItemKeyOf sets item
	namesItem bool
	earlier   EarlierAnswers
}

func (k Key[E]) key() untypedKey {
	return untypedKey{event: reflect.TypeFor[E](), of: readEvent(k.of), item: readEvent(k.item), namesItem: k.namesItem, earlier: k.earlier}
}

// eventReader is a function of an [Event], without the type of its payload.
type eventReader[R any] func(payload any, r *eventstore.RecordedEvent) (R, error)

// readEvent returns nil for nil.
func readEvent[E, R any](f func(Event[E]) R) eventReader[R] {
	if f == nil {
		return nil
	}
	return func(payload any, r *eventstore.RecordedEvent) (result R, _ error) {
		e, err := typedEvent[E](payload, r)
		if err != nil {
			return result, err
		}
		return f(e), nil
	}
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

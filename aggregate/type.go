package aggregate

import (
	"reflect"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/inner"
)

// Type describes one kind of aggregate: the category of its streams, its events, and how an event changes its state.
// Create it once with [Define] and keep it in a package variable. It is safe for concurrent use.
//
// S is the state, whose zero value is the state of an aggregate without events. E is the event type, usually a sealed
// interface.
type Type[S, E any] struct {
	//lint:ignore U1000 inner.Of reads it.
	definitionPart
	core   definition
	evolve func(S, E) S
}

type definitionPart = inner.Part[*definition]

// TypeOption configures a [Type]. See [PartitionedBy], [Unaffected], [Refuses], [ClosedBy] and [StartsOverAt].
type TypeOption interface{ applyType(*typeConfig) }

type typeConfig struct {
	partitionKey func(id string) string
	unaffected   []unaffectedRule
	refusals     []Refusal
	lifecycle
}

type typeOptionFunc func(*typeConfig)

func (f typeOptionFunc) applyType(c *typeConfig) { f(c) }

// PartitionedBy derives an aggregate's partition key from its ID. Consumers receive the events of all aggregates with
// the same key, of any type, one at a time and in log order. With an empty key, the default, each aggregate is ordered
// on its own.
//
// An aggregate's first event fixes its key, so changing the function affects only new aggregates.
func PartitionedBy(key func(id string) string) TypeOption {
	return typeOptionFunc(func(c *typeConfig) { c.partitionKey = key })
}

// Define returns an aggregate type whose streams are named "category-id". evolve applies one event to the state. It
// must be deterministic and must accept every event, because the event has already happened. It may modify the state's
// maps and slices in place.
//
// Define panics if category is not valid in a stream ID, if evolve or catalog is nil, if an event in the catalog is not
// an E, or if an option names an event that is not in the catalog. Call it in a package variable's initializer, so
// that such a mistake stops the program at start-up.
func Define[S, E any](category string, evolve func(S, E) S, catalog *eventstore.Catalog, opts ...TypeOption) *Type[S, E] {
	fold := folding{state: stateType{reflect.TypeFor[S]()}, event: reflect.TypeFor[E](), userEvolve: evolve}
	fold.evolve = func(state stateBox, event any) stateBox {
		typed, _ := event.(E) // Apply may be given a nil interface
		pointer := open[S](state)
		*pointer = evolve(*pointer, typed)
		return stateBox{pointer}
	}
	fold.evolveStored = func(state stateBox, recorded eventstore.RecordedEvent) (stateBox, error) {
		event, err := eventstore.DecodeAs[E](catalog, recorded)
		if err != nil {
			return state, err
		}
		pointer := open[S](state)
		*pointer = evolve(*pointer, event.Payload)
		return stateBox{pointer}, nil
	}
	t := &Type[S, E]{core: define(category, fold, catalog, opts), evolve: evolve}
	*inner.Of(t) = &t.core
	return t
}

// Category returns the category of the type's streams.
func (t *Type[S, E]) Category() string { return t.core.category }

// Catalog returns the catalog of the type's events.
func (t *Type[S, E]) Catalog() *eventstore.Catalog { return t.core.catalog }

// Stream returns the stream ID of an aggregate. It does not validate id; loads and appends do.
func (t *Type[S, E]) Stream(id string) eventstore.StreamID { return t.core.stream(id) }

// Fold applies events to state and returns the result, as a load does. It needs no store.
func (t *Type[S, E]) Fold(state S, events ...E) S {
	for _, e := range events {
		state = t.evolve(state, e)
	}
	return state
}

package aggregate

import (
	"fmt"
	"reflect"
	"strings"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
)

// Type describes one kind of aggregate: the category of its streams, its events, and how an event changes its state.
// Create it once with [Define] and keep it in a package variable. It is safe for concurrent use.
//
// S is the state, whose zero value is the state of an aggregate without events. E is the event type, usually a sealed
// interface.
type Type[S, E any] struct {
	category     string
	evolve       func(S, E) S
	catalog      *eventstore.Catalog
	partitionKey func(id string) string
	mergeRules   mergeRules
	refusals     []Refusal
	lifecycle
}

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
	fail := func(format string, args ...any) {
		panic(fmt.Sprintf("aggregate: define %q: ", category) + fmt.Sprintf(format, args...))
	}
	if err := eventstore.NewStreamID(category, "id").Validate(); err != nil {
		fail("%s", strings.TrimPrefix(err.Error(), "eventstore: "))
	}
	if evolve == nil {
		fail("evolve is nil: pass the function that folds an event into the state, for example Account.Evolve")
	}
	if catalog == nil {
		fail("catalog is nil: pass eventstore.NewCatalog with the aggregate's events")
	}
	if err := checkEvents(catalog, reflect.TypeFor[E]()); err != nil {
		fail("%v", err)
	}
	var config typeConfig
	for _, opt := range opts {
		opt.applyType(&config)
	}
	rules, err := newMergeRules(catalog, config.unaffected)
	if err != nil {
		fail("%v", err)
	}
	if err := config.check(catalog); err != nil {
		fail("%v", err)
	}
	return &Type[S, E]{
		category: category, evolve: evolve, catalog: catalog,
		partitionKey: config.partitionKey, mergeRules: rules, refusals: config.refusals, lifecycle: config.lifecycle,
	}
}

// checkEvents returns an error unless every event in the catalog is or implements the type event.
func checkEvents(catalog *eventstore.Catalog, event reflect.Type) error {
	if event.Kind() == reflect.Interface {
		return catalog.CheckImplements(event)
	}
	for _, name := range catalog.Types() {
		if t, _ := catalog.GoType(name); t != event {
			return fmt.Errorf("event type %q has Go type %s, not %s: leave it out of this catalog, or make the events an interface", name, t, event)
		}
	}
	return nil
}

// Category returns the category of the type's streams.
func (t *Type[S, E]) Category() string { return t.category }

// Catalog returns the catalog of the type's events.
func (t *Type[S, E]) Catalog() *eventstore.Catalog { return t.catalog }

// Stream returns the stream ID of an aggregate. It does not validate id; loads and appends do.
func (t *Type[S, E]) Stream(id string) eventstore.StreamID {
	return eventstore.NewStreamID(t.category, id)
}

// Fold applies events to state and returns the result, as a load does. It needs no store.
func (t *Type[S, E]) Fold(state S, events ...E) S {
	for _, e := range events {
		state = t.evolve(state, e)
	}
	return state
}

func (t *Type[S, E]) decode(recorded eventstore.RecordedEvent) (E, error) {
	event, err := eventstore.DecodeAs[E](t.catalog, recorded)
	return event.Payload, err
}

// encode returns the stored form of an event, with a new ID, and the event decoded from that form. Folding the decoded
// event makes the state after a command equal to the result of the next load. An event that cannot be decoded is
// rejected here, before it can make its stream unreadable.
func (t *Type[S, E]) encode(stream eventstore.StreamID, version eventstore.Version, event E) (eventstore.EventData, E, error) {
	var none E
	data, err := t.catalog.Encode(event)
	if err != nil {
		return data, none, err
	}
	if data.ID, err = newEventID(); err != nil {
		return data, none, err
	}
	decoded, err := t.decode(eventstore.RecordedEvent{EventData: data, Stream: stream, Version: version})
	return data, decoded, err
}

func newEventID() (uuid.UUID, error) {
	id, err := uuid.NewV7()
	if err != nil {
		return id, fmt.Errorf("make event id: %w", err)
	}
	return id, nil
}

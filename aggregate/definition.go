package aggregate

import (
	"errors"
	"fmt"
	"reflect"
	"strings"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// definition is the untyped core of a [Type].
type definition struct {
	category     string
	catalog      *eventstore.Catalog
	partitionKey func(id string) string
	mergeRules   mergeRules
	refusals     []Refusal
	lifecycle
	folding
}

// folding is the part of a definition that depends on the types of the state and the events. Its functions change the
// state in place. They return its box, which is a new one only if they were given the zero box.
type folding struct {
	state  stateType
	event  reflect.Type
	evolve func(state stateBox, event any) stateBox
	// evolveStored decodes an event of a current type and folds it. An event that is a struct needs no allocation.
	evolveStored func(stateBox, eventstore.RecordedEvent) (stateBox, error)
	// userEvolve is the function that was passed to Define. Its name is part of the build; see [newBuilds].
	userEvolve any
}

func define(category string, fold folding, catalog *eventstore.Catalog, opts []TypeOption) definition {
	fail := func(format string, args ...any) {
		panic(fmt.Sprintf("aggregate: define %q: ", category) + fmt.Sprintf(format, args...))
	}
	if err := eventstore.NewStreamID(category, "id").Validate(); err != nil {
		fail("%s", strings.TrimPrefix(err.Error(), "eventstore: "))
	}
	if reflect.ValueOf(fold.userEvolve).IsNil() {
		fail("evolve is nil: pass the function that folds an event into the state, for example Account.Evolve")
	}
	if catalog == nil {
		fail("catalog is nil: pass eventstore.NewCatalog with the aggregate's events")
	}
	if err := checkEvents(catalog, fold.event); err != nil {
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
	upcast.Of(catalog).Own()
	return definition{
		category: category, folding: fold, catalog: catalog,
		partitionKey: config.partitionKey, mergeRules: rules, refusals: config.refusals, lifecycle: config.lifecycle,
	}
}

// checkEvents returns an error unless every event in the catalog is or implements the type event.
func checkEvents(catalog *eventstore.Catalog, event reflect.Type) error {
	if event.Kind() == reflect.Interface {
		return checkImplements(catalog, event)
	}
	for _, name := range catalog.Types() {
		if t, _ := inner.Of(catalog).GoType(name); t != event {
			return fmt.Errorf("event type %q has Go type %s, not %s: leave it out of this catalog, or make the events an interface", name, t, event)
		}
	}
	return nil
}

// checkImplements returns an error that names every current event type that does not implement iface. Methods with a
// pointer receiver do not count, because events are values.
func checkImplements(catalog *eventstore.Catalog, iface reflect.Type) error {
	var errs []error
	for _, name := range catalog.Types() {
		switch t, _ := inner.Of(catalog).GoType(name); {
		case t.Implements(iface):
		case reflect.PointerTo(t).Implements(iface):
			errs = append(errs, fmt.Errorf("event type %q (%s) implements %s with a pointer receiver: declare the method on the value, func (%s)", name, t, iface, t.Name()))
		default:
			errs = append(errs, fmt.Errorf("event type %q (%s) does not implement %s: add its methods, or leave the type out of this catalog", name, t, iface))
		}
	}
	return errors.Join(errs...)
}

func (t *definition) stream(id string) eventstore.StreamID {
	return eventstore.NewStreamID(t.category, id)
}

// encode returns the stored form of an event, with a new ID, and the event decoded from that form. Folding the decoded
// event makes the state after a command equal to the result of the next load. An event that cannot be decoded is
// rejected here, before it can make its stream unreadable.
func (t *definition) encode(stream eventstore.StreamID, version eventstore.Version, event any) (eventstore.EventData, any, error) {
	data, err := t.catalog.Encode(event)
	if err != nil {
		return data, nil, err
	}
	if data.ID, err = newEventID(); err != nil {
		return data, nil, err
	}
	decoded, err := t.catalog.Decode(eventstore.RecordedEvent{EventData: data, Stream: stream, Version: version})
	return data, decoded, err
}

func newEventID() (uuid.UUID, error) {
	id, err := uuid.NewV7()
	if err != nil {
		return id, fmt.Errorf("make event id: %w", err)
	}
	return id, nil
}

package aggregate

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/inner"
)

// ClosedBy declares that an event of type T closes its aggregate. Later commands are refused with
// [eventstore.ErrStreamClosed], without calling their decision. A closed aggregate can still be loaded, and cannot be
// reopened. Pass the option once for each closing event.
//
// The append also closes the stream in the store, so that no other program can append to it. An aggregate whose last
// event is a T counts as closed even if that event was imported, or was stored without this option.
func ClosedBy[T any]() TypeOption {
	return typeOptionFunc(func(c *typeConfig) { c.closing = append(c.closing, reflect.TypeFor[T]()) })
}

// StartsOverAt declares that an event of type T starts a new period. Such an opening event carries the whole state, so
// a load can begin there. Nothing is deleted: [AsOf], [AtVersion], [FromEvents] and projections read all events.
//
// The event must leave the state unchanged, and must produce that state from the zero state. Otherwise the command
// fails with [ErrMisuse], and the error names the field that differs.
//
// After a change to the state's type, to an upcaster or to snapshot.Policy.Revision, loads ignore the earlier opening
// events, which may no longer carry the whole state. They replay the stream until its next period starts.
func StartsOverAt[T any]() TypeOption {
	return typeOptionFunc(func(c *typeConfig) { c.opening = append(c.opening, reflect.TypeFor[T]()) })
}

// lifecycle holds the Go types of the events that close a stream or start a period.
type lifecycle struct{ closing, opening []reflect.Type }

func (l lifecycle) check(catalog *eventstore.Catalog) error {
	for _, event := range slices.Concat(l.closing, l.opening) {
		known := slices.ContainsFunc(catalog.Types(), func(name string) bool { return hasType(catalog, name, []reflect.Type{event}) })
		if !known {
			return fmt.Errorf("ClosedBy or StartsOverAt names %s, which is not in the catalog: name an event of this type", event)
		}
	}
	return nil
}

// hasType reports whether the event with the given name has one of the Go types.
func hasType(catalog *eventstore.Catalog, name string, types []reflect.Type) bool {
	if len(types) == 0 {
		return false
	}
	t, _ := inner.Of(catalog).GoType(name)
	return slices.Contains(types, t)
}

// Closes reports whether the event closes its aggregate; see [ClosedBy].
func (t *Type[S, E]) Closes(event E) bool { return t.core.closes(event) }

func (l lifecycle) closes(event any) bool {
	return len(l.closing) > 0 && slices.Contains(l.closing, reflect.TypeOf(event))
}

// closedAt reports whether an aggregate that ends with the stored event is closed.
func (t *definition) closedAt(last eventstore.RecordedEvent) bool {
	if len(t.closing) == 0 || t.catalog.Contains(last.Type) {
		return hasType(t.catalog, last.Type, t.closing)
	}
	parts, _ := t.catalog.DecodeAll(last) // an earlier load has decoded the event
	return len(parts) > 0 && hasType(t.catalog, parts[len(parts)-1].Type, t.closing)
}

// Apply is like [Type.Fold] for a newly decided event. Like a command, it returns [ErrMisuse] for an opening event
// that does not carry exactly the given state; see [StartsOverAt]. It needs no store.
func (t *Type[S, E]) Apply(state S, event E) (S, error) {
	applied, err := t.core.apply(stateBox{&state}, event)
	return unbox[S](applied), err
}

// apply changes state in place.
func (t *definition) apply(state stateBox, event any) (stateBox, error) {
	if len(t.opening) == 0 || !slices.Contains(t.opening, reflect.TypeOf(event)) {
		return t.evolve(state, event), nil
	}
	_, copied, err := t.encode(eventstore.StreamID{}, 0, event) // the two folds must share no memory
	if err != nil {
		return state, err
	}
	carried := t.evolve(stateBox{}, copied)
	if field, differs := t.state.difference(state, carried, false); differs { // before evolve modifies state
		return state, misuse("opening event %T does not carry %s: copy it from the state, and change it with a separate event", event, field)
	}
	state = t.evolve(state, event)
	if field, differs := t.state.difference(state, carried, true); differs {
		return state, misuse("opening event %T changes %s: in Evolve, replace its value with that of the event", event, field)
	}
	return state, nil
}

// applyDecided folds the events of one decision into the member's state. If one follows a closing event, it refuses
// the decision and changes nothing.
func (m *member) applyDecided(stored []eventstore.EventData, events []any) (err error) {
	r := m.repository
	if i := slices.IndexFunc(events, r.typ.closes); i >= 0 && i < len(events)-1 {
		m.stateObserved = true
		return fmt.Errorf("%w by %T: make that the last event of the decision", &eventstore.ClosedError{Stream: m.id}, events[i])
	}
	for i, event := range events {
		if m.state, err = r.typ.apply(m.state, event); err != nil {
			return m.work.fail(&storeError{m.work.operation, fmt.Errorf("event %d of %s: %w", i+1, m.id, err)})
		}
		if hasType(r.typ.catalog, stored[i].Type, r.typ.opening) {
			stored[i].Metadata, m.periodStart = r.periods.stamp.Merge(stored[i].Metadata), len(m.pending)+i+1
		}
	}
	m.closes = r.typ.closes(events[len(events)-1])
	return nil
}

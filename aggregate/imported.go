package aggregate

import (
	"github.com/daybook-go/daybook/eventstore"
)

// importedType implements ability.Aggregate.
type importedType struct {
	typ     *definition
	periods *periods
}

func (t importedType) Decode(e eventstore.RecordedEvent) (payload any, err error) {
	defer recoverAs(&err, "the aggregate's code")
	return t.typ.catalog.Decode(e)
}

func (t importedType) Closes(eventType string) bool {
	return hasType(t.typ.catalog, eventType, t.typ.closing)
}

func (t importedType) StartsPeriod(eventType string) bool {
	return hasType(t.typ.catalog, eventType, t.typ.opening)
}

// NewEncoder folds the events too, if they begin at version 1. Only then can it check an opening event. One that is not
// checked gets no stamp, so loads do not begin there.
func (t importedType) NewEncoder() func(*eventstore.RecordedEvent, any) error {
	var state stateBox
	var folded eventstore.Version
	return func(e *eventstore.RecordedEvent, payload any) (err error) {
		defer recoverAs(&err, "the aggregate's code")
		if e.EventData, payload, err = t.typ.encode(e.Stream, e.Version, payload); err != nil {
			return err
		}
		if key := t.typ.partitionKey; key != nil {
			e.PartitionKey = key(e.Stream.ID)
		}
		if e.Version != folded+1 {
			return nil
		}
		if folded++; folded == 1 { // a history that was truncated begins with an opening event, which carries the lost state
			state = t.typ.evolve(state, payload)
			return nil
		}
		if t.StartsPeriod(e.Type) {
			e.Metadata = t.periods.stamp.Merge(e.Metadata)
		}
		state, err = t.typ.apply(state, payload)
		return err
	}
}

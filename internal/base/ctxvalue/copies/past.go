package copies

import (
	"context"
	"sync/atomic"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
)

// Past makes a handler read streams as of its event.
type Past struct {
	// Epoch identifies the store of the event. It is uuid.Nil if that is unknown.
	Epoch uuid.UUID

	decisions atomic.Int32 // see Decide
}

// AtEvent reports whether a read must leave out the events after Position.
func (h Handling) AtEvent() bool {
	return h.Past != nil && h.Past.decisions.Load() == 0 && h.Position.Ordinal() > 0
}

// CheckStore returns an error if the handler reads as of an event of another store than the one with that epoch.
func (h Handling) CheckStore(epoch uuid.UUID) error {
	if !h.AtEvent() || epoch == h.Past.Epoch || epoch == uuid.Nil || h.Past.Epoch == uuid.Nil {
		return nil
	}
	return &eventstore.InvalidError{
		Field: "Projection.Loads", Value: "AtEvent", Reason: "cannot apply to another store, whose log does not have the handler's event",
		Remedy: "put the value into the event, or write `Loads: projection.Present`",
	}
}

// Decide makes the handler of ctx, if there is one, read the present until end is called. A decision is a closure, and
// can therefore read with the handler's context instead of that of its command.
func Decide(ctx context.Context) (end func()) {
	past := HandlingOf(ctx).Past
	if past == nil {
		return func() {}
	}
	past.decisions.Add(1)
	return func() { past.decisions.Add(-1) }
}

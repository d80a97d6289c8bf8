package replay

import (
	"slices"

	"github.com/daybook-go/daybook/eventstore"
)

// Through returns events with [eventstore.FlagMoved] on those up to a position, so that they have no effects. It leaves
// events unchanged, because consumers share pages.
func Through(events []eventstore.RecordedEvent, position int64) []eventstore.RecordedEvent {
	isOld := func(e eventstore.RecordedEvent) bool { return e.Position.Ordinal() <= position }
	if position <= 0 || !slices.ContainsFunc(events, isOld) {
		return events
	}
	events = slices.Clone(events)
	for i, e := range events {
		if isOld(e) {
			events[i].Flags |= eventstore.FlagMoved
		}
	}
	return events
}

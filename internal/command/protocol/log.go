package protocol

import "github.com/daybook-go/daybook/eventstore"

// Page is a batch of events from the log, as a consumer reads it.
type Page struct {
	// Events holds the events that match the filter, in position order.
	Events []eventstore.RecordedEvent
	// Through is the position up to which the page is complete. Events holds every matching event above the start
	// position and at or below Through. Through is never less than the start position.
	Through eventstore.Position
}

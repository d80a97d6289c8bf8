// Package streamend names the last event of a stream, as a decision has seen it. A version alone does not: a failover or
// a restore can lose the event, and another one then takes its version.
package streamend

import "github.com/google/uuid"

// Event is the last event of a state. The zero value names none.
type Event struct {
	ID      uuid.UUID
	Version int64
	// Position only speeds up the search for the event. It may be 0, or that of an earlier event.
	Position int64
}

// Package streamfold lets a rehearsal fold stored events with a repository's code, without its store and its type
// parameters.
package streamfold

import (
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/snapshot"
)

// Aggregate describes the aggregate type of a repository.
type Aggregate struct {
	Category string
	// Personal is set if some event has personal fields.
	Personal bool
	// Fingerprint begins the fingerprint of each snapshot that this code has the format of. It is empty if the
	// repository takes no snapshots.
	Fingerprint string
	NewState    func() State
}

// State is the state of one stream at a time.
type State interface {
	// Reset returns to the state before the first event.
	Reset()
	// Fold applies the next event. It returns a panic as an error.
	Fold(e *eventstore.RecordedEvent) error
	// Compare names the first field in which a snapshot differs from the state, or returns "". usable is false if the
	// snapshot is not known to be an exact copy of a state.
	Compare(stored snapshot.Snapshot) (field string, usable bool)
}

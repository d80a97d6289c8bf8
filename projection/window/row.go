package window

import (
	"time"

	"github.com/google/uuid"
)

// Status shows whether a window has fired with its current value.
type Status string

// The states of a window.
const (
	Open      Status = "open"      // has not fired with this value
	Final     Status = "final"     // fired once, or holds only history; a late event or history may still correct it
	Corrected Status = "corrected" // fired again, or changed by history
)

// Row is the result for one key in the window [Start, End). Times are in UTC. A corrected session replaces all
// earlier results for its key within its bounds.
type Row[S any] struct {
	Key     string
	Start   time.Time `db:"window_start"`
	End     time.Time `db:"window_end"`
	Status  Status    `db:"window_status"`
	Firings int       `db:"window_firings"`
	Value   S
}

// LateEvent identifies an event that is missing from at least one of its windows.
type LateEvent struct {
	Position  int64     // see [eventstore.PositionAt]
	ID        uuid.UUID // of the part, if the event is split
	Stream    string
	Type      string
	Key       string    // empty if invalid
	At        time.Time // the event time; zero if invalid
	Watermark time.Time // zero if there was none yet
	Missed    int       // how many of its windows were closed
	Reason    string    // "late", "invalid time" or "invalid key"
}

const (
	reasonLate = "late"
	reasonTime = "invalid time"
	reasonKey  = "invalid key"
)

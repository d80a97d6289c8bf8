package progress

import (
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

// ProjectionLag describes how far a projection is behind the log.
type ProjectionLag struct {
	Projection string
	Version    int
	// State is the stored state: "running", "paused" or "stopped". Reason explains why the projection is not running.
	State, Reason string
	// Owner lists the processes that run the projection, separated by commas. It is empty if there are none.
	Owner string
	// Applied is the projection's checkpoint. Head is the position of the latest event. If the projection follows a
	// topic that carries only part of the log, Head is the position of that topic's latest message.
	Applied, Head eventstore.Position
	// Behind is the distance from Applied to Head, an upper bound on the number of unapplied events or messages. For the
	// active version, it and Age include the events that wait in the backlogs of tenants.
	Behind int64
	// Age is the age of the oldest unapplied event, or zero if there is none.
	Age time.Duration
	// Retrying, Parked and Draining count the blocked partition keys, whose events are missing although they precede
	// Applied. Retrying keys wait for an automatic retry, parked keys wait for an operator, and draining keys are
	// applying their queued events. Oldest is the time at which the oldest of them was blocked, or zero if there is
	// none. A tenant's backlog counts as a draining key, but not for Oldest.
	Retrying, Parked, Draining int
	Oldest                     time.Time
}

package flow

// Whereabouts is the delivery state of a command.
type Whereabouts string

// The delivery states.
const (
	WhereOutbox    Whereabouts = "outbox"    // stored and without a result; it may be running, unless WaitsFor is set
	WherePublished Whereabouts = "published" // published by the relay and without a result; it may be running
	WhereRunning   Whereabouts = "running"   // known to have started, or waiting for a retry
	WhereDone      Whereabouts = "done"      // executed
	WhereRefused   Whereabouts = "refused"   // rejected by its handler
	WhereExpired   Whereabouts = "expired"   // cancelled before it took effect in the store
	WhereFailed    Whereabouts = "failed"    // abandoned by the dispatcher
	WhereSetAside  Whereabouts = "set aside" // blocked: it, or an earlier command of its key, is a dead letter of the relay
	WhereUnknown   Whereabouts = "unknown"   // no longer in the outbox, result unknown
)

// CountsCap is the largest number that admin.Counts reports. A count of CountsCap means that many or more.
const CountsCap = 10_000

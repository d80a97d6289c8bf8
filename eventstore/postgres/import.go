package postgres

import (
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/store/importer"
)

// ImportConfig configures [Store.Import]. The zero value works.
type ImportConfig struct {
	// Publish applies the App's routes to the events. Default false: brokers do not receive them, and a projection that
	// can read only its topic misses them. Skipped events are never published.
	Publish bool
	// RunEffects lets handlers, windows, sagas and reactors treat the events as new ones, except those that
	// already have [eventstore.FlagMoved]. Default false: Import gives every event that flag.
	RunEffects bool
	// Lifecycle closes streams and starts their periods. It also applies to skipped events. Default nil: the streams
	// stay open, and have no periods.
	Lifecycle *ImportLifecycle
	// LeaveOutChanged leaves out the rest of each stream whose stored events differ from those given, and receives the
	// list of those streams. A stream differs if it has another event at a version, or was closed or deleted. Default nil:
	// such a stream is an error.
	LeaveOutChanged *ImportLeftOut
	// RefuseTaken checks the claims of events from [eventstore.Catalog.Encode] as an append does. Import then stops with
	// an [*eventstore.TakenError] at a value that another stream holds at the end of the commit, and with
	// [eventstore.ErrTagsNotReady] while the key refuses claims. Default false: it stores the claim and logs a warning,
	// and `daybook tags` lists the value until only one stream holds it.
	RefuseTaken bool
}

// ImportLifecycle selects the events that change the state of their stream; see [eventstore.Write]. A nil function
// selects none.
type ImportLifecycle struct {
	// Closes reports whether an event closes its stream.
	Closes func(eventstore.RecordedEvent) bool
	// StartsPeriod reports whether an event starts a period.
	StartsPeriod func(eventstore.RecordedEvent) bool
}

// ImportLeftOut lists what [ImportConfig.LeaveOutChanged] has left out. The zero value is ready. If the input is split
// into several calls, pass the same one to each, one call at a time: a stream that is listed then stays left out.
//
// It takes about 250 bytes for each stream, in addition to its name.
type ImportLeftOut struct {
	Streams []LeftOutStream // each stream once, in the order of the input
	Events  int64           // the number of events that were left out

	//lint:ignore U1000 inner.Of reads it.
	leftOutPart
}

type leftOutPart = inner.Part[importer.LeftOut]

// LeftOutStream is a stream whose events an import has left out, from Version on.
type LeftOutStream struct {
	Stream  eventstore.StreamID // without the tenant
	Tenant  string              // empty in a store without tenants
	Version eventstore.Version  // the first version that was not stored
}

// ImportResult counts the events of an import. The first Imported + Skipped events are stored, even after an error.
// Events that [ImportConfig.LeaveOutChanged] leaves out are not counted.
type ImportResult struct {
	Imported int64 // written by this call
	Skipped  int64 // already stored as they are given
}

// Package instrument connects components to package telemetry without importing OpenTelemetry.
//
// Workers find the [Hooks] of their App in the [Env] of their context. The store and repositories find them in their
// observer. A call that is not given an App, such as a token wait, looks among the open Apps: by store with [OfStore],
// or by bus with [ForBus]. If the call could belong to several Apps, it reports to none.
package instrument

import (
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

// Hooks is the telemetry of one App. A nil *Hooks does nothing and allocates nothing. Every field may be nil.
type Hooks struct {
	Observer eventstore.Observer
	Tracer   Tracer
	// Clock is the clock of the App's events.
	Clock func() time.Time
}

// Of returns the hooks that an observer or a store carries, or nil.
func Of(carrier any) *Hooks {
	if c, ok := carrier.(interface{ TelemetryHooks() *Hooks }); ok {
		return c.TelemetryHooks()
	}
	return nil
}

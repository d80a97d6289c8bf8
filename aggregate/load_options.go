package aggregate

import (
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

// LoadOption configures one call of [Repository.Load].
type LoadOption func(*loadConfig)

type loadConfig struct {
	at       *eventstore.Version
	asOf     *time.Time
	position *eventstore.Position
	replay   bool
}

// AtVersion loads the state after the event with version v, without using snapshots. Version 0 is the state before the
// first event. A version that the stream has not reached is an [*eventstore.InvalidError].
func AtVersion(v eventstore.Version) LoadOption {
	return func(c *loadConfig) { c.at = &v }
}

// AsOf loads the state as it was at t, including events recorded exactly at t. Before its first event, an aggregate
// does not exist. Snapshots and the cache are neither read nor changed.
//
// t is compared with [eventstore.RecordedEvent.RecordedAt], the store's time of the append, which precedes its commit.
// Loading stops at the first later event, so the result is a real version even if the clock was set back.
//
// The zero time, or AsOf together with [AtVersion], is an [*eventstore.InvalidError].
func AsOf(t time.Time) LoadOption {
	return func(c *loadConfig) { c.asOf = &t }
}

// FromEvents loads the state by folding every event, without using snapshots or the cache. To verify a snapshot,
// compare the result with that of a plain Load at the same version.
func FromEvents() LoadOption { return func(c *loadConfig) { c.replay = true } }

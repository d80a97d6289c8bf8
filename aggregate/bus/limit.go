package bus

import (
	"errors"
	"fmt"
	"math"
)

// Limit bounds how fast queued commands are executed, in all processes and shards together. Use it to protect a
// provider, or to stay within its quota. A zero field sets no bound. Do not change a Limit after passing it to [WithLimit].
//
// Tenants take turns. A tenant whose calls may hang does not get the last free place, so that it cannot make the others
// wait for its timeouts.
//
// Processes recognize a limit by the names of its types, so two releases share it if they have one of them in common.
// The findings limit-differs, limit-per-shard and limit-per-store report a limit that holds only for each store.
type Limit struct {
	// Concurrency is the maximum number of commands that run at once.
	Concurrency int
	// PerSecond is the maximum rate at which attempts start. They are spaced evenly, without bursts.
	PerSecond float64
}

// WithLimit puts the commands of a type under limit. Types that get the same pointer share the limit:
//
//	var provider = &bus.Limit{Concurrency: 8, PerSecond: 25}
//
// A command that waits for its turn occupies no worker. Only a dispatcher can enforce the limit, so commands of the
// type must be enqueued or sent by a saga. [Bus.Send] rejects them.
func WithLimit(limit *Limit) TypeOption {
	return func(c *typeConfig) { c.limit, c.nilLimit = limit, limit == nil }
}

// checkLimit validates the argument of WithLimit.
func (c *typeConfig) checkLimit() error {
	switch l := c.limit; {
	case c.nilLimit:
		return errors.New("WithLimit has no limit: pass one, or remove the option")
	case l == nil:
	case l.Concurrency < 0:
		return fmt.Errorf("Limit.Concurrency: %d is negative: use a positive number, or 0 for no bound", l.Concurrency)
	case !(l.PerSecond >= 0) || math.IsInf(l.PerSecond, 0):
		return fmt.Errorf("Limit.PerSecond: %v is invalid: use a positive number, or 0 for no bound", l.PerSecond)
	}
	return nil
}

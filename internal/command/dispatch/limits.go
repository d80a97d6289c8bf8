package dispatch

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/dispatch/limits"
)

// describeEvery is how often a dispatcher corrects the stored bounds of the types that have waiting commands. A process
// with other code may have changed them.
const describeEvery = 10 * time.Second

// joinLimits makes the scheduler one of those that share the limits of ctx.
func (s *scheduler) joinLimits(ctx context.Context) *limits.Member {
	return limits.Join(ctx, limits.Config{
		Routes: inner.Of(s.bus), Table: s.table, DB: s.conns.Leases, Latency: s.latency, Lease: s.cfg.Lease, Logger: s.log, Abandoned: s.abandonedUnder,
		Wake: func() {
			s.timer.Reset(0)
			backoff.Wake(s.claims.wake)
		},
	})
}

// leaveLimits lets other processes keep the limits. Call it after the workers have stopped.
func (s *scheduler) leaveLimits() {
	ctx, cancel := s.latency.WithTimeout(context.WithoutCancel(s.work), releaseTimeout)
	defer cancel()
	s.limits.Leave(ctx)
}

// abandonedUnder returns the tenant of each abandoned handler that still runs under a limit.
func (d *Dispatcher) abandonedUnder(limit *stage.Limit) (tenants []string) {
	for _, h := range d.calls.Hung() {
		if e := h.Label.entry; e != nil && inner.Of(d.bus).RouteInfo(h.Label.commandType).Limit == limit {
			tenants = append(tenants, e.tenant)
		}
	}
	return tenants
}

// hasLostPlace reports whether e runs under a limit that another process may keep by now. The caller holds mu.
func (s *scheduler) hasLostPlace(e *entry) bool {
	return e.stop != nil && e.turn.limited && s.limits.Seat(e.turn.lane.Type).Lost()
}

// described lists the types whose bounds a claimant has stored, and when.
type described struct {
	types []string
	at    time.Time
}

// describeLimits stores the bounds of the types that have waiting commands, if it is time.
func (c *claimant) describeLimits() error {
	types := slices.DeleteFunc(slices.Sorted(maps.Keys(c.handledAt)), c.lacks)
	isNew := func(name string) bool { return !slices.Contains(c.described.types, name) }
	if len(types) == 0 || time.Since(c.described.at) < describeEvery && !slices.ContainsFunc(types, isNew) {
		return nil
	}
	c.described = described{types: types, at: time.Now()} // so that a failure does not delay claims again
	if err := c.limits.Describe(c.held, types); err != nil {
		return fmt.Errorf("commands: store the limits of the waiting commands: %w", err)
	}
	return nil
}

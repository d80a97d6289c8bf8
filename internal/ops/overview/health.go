package overview

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

const (
	// StatusTimeout limits one reading of the store's status.
	StatusTimeout = 2 * time.Second
	// A reading takes about thirty statements, so Health reuses it. A problem expires sooner, so that its repair shows.
	statusQuietFor, statusProblemFor = 15 * time.Second, time.Second
	// statusUnknownFor replaces statusQuietFor after a reading that ran out of time, and so may have missed a problem.
	statusUnknownFor = 3 * time.Second
	// statusDoubtFor is how long a problem outlasts readings that lack a part.
	statusDoubtFor = 30 * time.Second
)

// StatusCache holds the problem of the latest reading of the store's status. The zero value is ready, and safe for
// concurrent use.
type StatusCache struct {
	problem atomic.Pointer[eventstore.Health] // nil if there is none
	heldUp  atomic.Bool
	stale   atomic.Bool // the next caller reads again
	monitor Monitor

	reading sync.Mutex // held by the caller that reads; the others use the previous result
	expires time.Time
	seen    time.Time // when a reading last had a problem
}

// Guard is [Monitor.Guard]. If it interrupts work, the next call of Problem reads again.
func (c *StatusCache) Guard(ctx context.Context, pool *pgxpool.Pool, schema string, work func(context.Context)) {
	if c.monitor.Guard(ctx, pool, schema, work) {
		c.stale.Store(true)
	}
}

// HeldUp reports whether the problem is a lock or a missing standby, which also explains the failures of components.
func (c *StatusCache) HeldUp() bool { return c.heldUp.Load() }

// Problem returns the most urgent problem of `daybook status` that holds up work, or nil. It covers the problems
// that no component of this process can see, such as dead workers and failed commands.
func (c *StatusCache) Problem(ctx context.Context, pool *pgxpool.Pool, schema string, latency *pgsql.Latency) *eventstore.Health {
	if !c.reading.TryLock() {
		return c.problem.Load()
	}
	defer c.reading.Unlock()
	if !c.stale.Swap(false) && time.Now().Before(c.expires) {
		return c.problem.Load()
	}
	bounded, cancel := latency.WithTimeout(ctx, StatusTimeout)
	defer cancel()
	reading, err := c.monitor.Read(bounded, pool, schema)
	if err == nil || ctx.Err() == nil { // if only this caller gave up, the next one reads again
		c.update(reading, err, time.Now())
	}
	return c.problem.Load()
}

// update takes the result of a reading. After an error, the previous problem stays; the store's health shows an outage.
func (c *StatusCache) update(reading Reading, err error, now time.Time) {
	problem := FirstBlockingProblem(reading)
	incomplete := len(reading.Unknown) > 0
	if problem != nil {
		c.seen = now
	}
	inDoubt := problem == nil && incomplete && !c.heldUp.Load() && now.Sub(c.seen) < statusDoubtFor
	if err == nil && !inDoubt {
		c.problem.Store(problem)
		urgent := reading.Attention()
		c.heldUp.Store(len(urgent) > 0 && (urgent[0].Kind == TableLocked || urgent[0].Kind == StandbyMissing))
	}
	switch {
	case c.problem.Load() != nil, c.monitor.observer.Undecided(): // the next reading will know more about a new lock
		c.expires = now.Add(statusProblemFor)
	case incomplete, errors.Is(err, context.DeadlineExceeded):
		c.expires = now.Add(statusUnknownFor)
	default:
		c.expires = now.Add(statusQuietFor)
	}
}

// StateCritical is the state of an App whose database has a fault that would stop a new release.
const StateCritical = "critical"

// FirstBlockingProblem returns the most urgent problem of reading that degrades health, or nil.
func FirstBlockingProblem(reading Reading) *eventstore.Health {
	for _, p := range reading.AllAttention() {
		if !p.Kind.DegradesHealth() {
			continue
		}
		state := "degraded"
		if p.Kind == HistoryMissing || p.Kind == StoreUnsafe {
			state = StateCritical
		}
		return &eventstore.Health{Component: "status", Ready: true, State: state, Reason: p.Summary + " " + p.Remedy, Since: time.Now().Add(-p.Age)}
	}
	return nil
}

package daybook

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/overview"
)

const (
	// statusTimeout limits one reading of the store's status.
	statusTimeout = 2 * time.Second
	// A reading takes about thirty statements, so Health reuses it. A problem expires sooner, so that its repair shows.
	statusQuietFor, statusProblemFor = 15 * time.Second, time.Second
	// statusUnknownFor replaces statusQuietFor after a reading that ran out of time, and so may have missed a problem.
	statusUnknownFor = 3 * time.Second
	// statusDoubtFor is how long a problem outlasts readings that lack a part.
	statusDoubtFor = 30 * time.Second
)

// statusCache holds the problem of the latest reading of the store's status.
type statusCache struct {
	problem atomic.Pointer[eventstore.Health] // nil if there is none
	// heldUp is set if the problem is a lock or a missing standby, which also explains the failures of components.
	heldUp  atomic.Bool
	stale   atomic.Bool // the next caller reads again
	monitor overview.Monitor

	reading sync.Mutex // held by the caller that reads; the others use the previous result
	expires time.Time
	seen    time.Time // when a reading last had a problem
}

// statusProblem returns the most urgent problem of `daybook status` that holds up work, or nil. It covers the problems
// that no component of this process can see, such as dead workers and failed commands.
func (a *App) statusProblem(ctx context.Context, r *runtime) *eventstore.Health {
	c := &r.status
	if !c.reading.TryLock() {
		return c.problem.Load()
	}
	defer c.reading.Unlock()
	if !c.stale.Swap(false) && time.Now().Before(c.expires) {
		return c.problem.Load()
	}
	bounded, cancel := a.latency.WithTimeout(ctx, statusTimeout)
	defer cancel()
	reading, err := c.monitor.Read(bounded, a.healthDB(r), a.cfg.Schema)
	if err == nil || ctx.Err() == nil { // if only this caller gave up, the next one reads again
		c.update(reading, err, time.Now())
	}
	return c.problem.Load()
}

// update takes the result of a reading. After an error, the previous problem stays; the store's health shows an outage.
func (c *statusCache) update(reading overview.Reading, err error, now time.Time) {
	problem := firstBlockingProblem(reading)
	incomplete := len(reading.Unknown) > 0
	if problem != nil {
		c.seen = now
	}
	inDoubt := problem == nil && incomplete && !c.heldUp.Load() && now.Sub(c.seen) < statusDoubtFor
	if err == nil && !inDoubt {
		c.problem.Store(problem)
		urgent := reading.Attention()
		c.heldUp.Store(len(urgent) > 0 && (urgent[0].Kind == overview.TableLocked || urgent[0].Kind == overview.StandbyMissing))
	}
	switch {
	case c.problem.Load() != nil, c.monitor.Undecided():
		c.expires = now.Add(statusProblemFor)
	case incomplete, errors.Is(err, context.DeadlineExceeded):
		c.expires = now.Add(statusUnknownFor)
	default:
		c.expires = now.Add(statusQuietFor)
	}
}

func firstBlockingProblem(reading overview.Reading) *eventstore.Health {
	for _, p := range reading.AllAttention() {
		if p.Kind.DegradesHealth() {
			return &eventstore.Health{Component: "status", Ready: true, State: "degraded", Reason: p.Summary + " " + p.Remedy, Since: time.Now().Add(-p.Age)}
		}
	}
	return nil
}

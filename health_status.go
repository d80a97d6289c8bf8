package daybook

import (
	"context"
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
	// After an error, the previous result stays. The store's health shows an outage.
	if reading, err := c.monitor.Read(bounded, a.healthDB(r), a.cfg.Schema); err == nil {
		c.problem.Store(firstBlockingProblem(reading))
		urgent := reading.Attention()
		c.heldUp.Store(len(urgent) > 0 && (urgent[0].Kind == overview.TableLocked || urgent[0].Kind == overview.StandbyMissing))
	} else if ctx.Err() != nil { // only this caller gave up, so the next one reads again
		return c.problem.Load()
	}
	problem, keep := c.problem.Load(), statusQuietFor
	if problem != nil || c.monitor.Undecided() {
		keep = statusProblemFor
	}
	c.expires = time.Now().Add(keep)
	return problem
}

func firstBlockingProblem(reading overview.Reading) *eventstore.Health {
	for _, p := range reading.AllAttention() {
		if p.Kind.DegradesHealth() {
			return &eventstore.Health{Component: "status", Ready: true, State: "degraded", Reason: p.Summary + " " + p.Remedy, Since: time.Now().Add(-p.Age)}
		}
	}
	return nil
}

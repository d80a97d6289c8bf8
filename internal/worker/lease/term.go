package lease

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/demand"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// ErrFailover ends a term whose server has moved to another timeline.
var ErrFailover = fmt.Errorf("%w, or the database has failed over", ErrLost)

// Term is one period in which a worker holds the lease. Only the goroutine of Spec.Run may use it, unless a method says
// otherwise. Any goroutine may use Held, Work and the fields that describe the takeover.
type Term struct {
	registry.Takeover
	// TimelineStart is where the log resumed after its latest failover.
	TimelineStart int64
	// Timeline is the PostgreSQL timeline on which the lease is valid, or 0 if the server hides it.
	Timeline int64

	Config *Config // with defaults
	Pool   *service.Pool

	// Held ends when the lease is lost, the segment is assigned to another process, or the worker shuts down. No new work
	// may start afterwards.
	Held context.Context
	// Work is for work in progress. It ends at once if the lease is lost. Otherwise it outlasts Held: by a second at
	// shutdown, and by the lease duration when the segment is reassigned.
	Work context.Context

	// Pace says when progress is due. Any goroutine may use it.
	Pace *demand.Pace

	Blocked *parking.Set
	Retrier *parking.Retrier
	// OnCommit, if set, is called by SetApplied.
	OnCommit func()

	w            *Worker
	lease        registry.Lease // as acquired; never modified, so that renewals can read it
	parkedRev    int64          // the current revision of Blocked
	applied      Progress
	expiry       atomic.Pointer[time.Time] // by this process's clocks
	resetBackoff func()
}

// run renews the lease while Spec.Run works, and returns the reason why the term has ended.
func (t *Term) run(ctx context.Context) error {
	w := t.w
	untilShutdown := ctx
	if w.spec.Settles {
		untilShutdown = context.WithoutCancel(ctx)
	}
	held, endHeld := context.WithCancelCause(untilShutdown)
	work, endWork := context.WithCancelCause(context.WithoutCancel(ctx))
	t.Held, t.Work = held, work
	t.Pace = demand.NewPace(t.lease.Name)
	defer t.Pace.Leave()
	t.Pace.SetStored(t.applied.floor)
	var background sync.WaitGroup
	defer background.Wait()
	defer endWork(errShutdown)
	defer endHeld(errShutdown)

	background.Go(func() {
		if err := t.keepRenewed(work); err != nil { // work in progress cannot commit either
			endHeld(err)
			endWork(err)
		}
	})
	if w.spec.Settles {
		background.Go(func() { t.settleAtShutdown(ctx, endHeld, endWork) })
	}
	background.Go(func() {
		defer endWork(errShutdown)
		if w.awaitReassignment(held) {
			endHeld(ErrHandOver)
			select {
			case <-work.Done():
			case <-ctx.Done():
			case <-time.After(max(w.cfg.Lease, gracePeriod)):
				return
			}
		}
		backoff.Sleep(work, t.Pool.Latency.Extend(gracePeriod))
	})

	t.Retrier = &parking.Retrier{
		Set: t.Blocked, DB: t.Pool.Work, Segment: w.spec.Segment, First: t.First, Last: t.Last,
		Policy: w.cfg.policy(), Budget: w.cfg.Budget, Clock: w.cfg.Clock,
		Unchanged:     func() bool { return t.tryBatched(registry.PollParked, t.applied) },
		CheckRevision: t.checkRevision,
	}
	w.SetState(Running, "")
	w.setApplied(t.applied)
	t.reportBlocked()
	defer w.setParked(parking.Counts{}) // the next owner may change them
	defer w.cfg.limiter.Flush(w.log)

	err := w.spec.Run(t)
	if cause := context.Cause(held); ctx.Err() == nil && cause != nil && !errors.Is(cause, errShutdown) && !EndsTerm(err) {
		return cause
	}
	return err
}

// settleAtShutdown implements Spec.Settles. The time that it takes counts towards the grace period.
func (t *Term) settleAtShutdown(ctx context.Context, endHeld, endWork context.CancelCauseFunc) {
	select {
	case <-t.Held.Done():
		return
	case <-ctx.Done():
	}
	graceEnds := time.Now().Add(t.Pool.Latency.Extend(gracePeriod))
	t.Pace.Settle(t.Held)
	endHeld(context.Cause(ctx))
	backoff.Sleep(t.Work, time.Until(graceEnds))
	endWork(errShutdown)
}

func (t *Term) checkRevision(stored int64) error {
	if stored != t.parkedRev {
		return fmt.Errorf("%w, or an operator has changed the blocked keys", ErrLost)
	}
	return nil
}

// Ref returns the consumer that the segment belongs to.
func (t *Term) Ref() registry.Ref { return t.lease.Ref }

// Applied returns the committed progress.
func (t *Term) Applied() Progress { return t.applied }

// Recovering reports that a previous term has ended with an error, and SetRecovered has not been called since. A single
// message should then test whether the dependency is back.
func (t *Term) Recovering() bool { return t.w.recovering }

// SetRecovered records that a message has been tried without an outage.
func (t *Term) SetRecovered() { t.w.recovering = false }

// Check returns nil if the lease still holds. It asks the database only if the lease has expired by this process's
// clocks. Call it before work that the fence cannot undo, such as publishing.
func (t *Term) Check() error {
	if !t.expired() {
		return nil
	}
	return t.renew(t.Work, t.lease.Duration)
}

// Poll scans the row of a short periodic query that takes no row locks. It uses the lease connection, so that an idle
// owner needs no more connections than a standby.
func (t *Term) Poll(ctx context.Context, sql string, dest ...any) error {
	return t.Pool.Latency.WithConn(ctx, t.Pool.Leases, t.lease.Duration, func(ctx context.Context, db pgsql.Conn) error {
		return db.QueryRow(ctx, sql).Scan(dest...)
	})
}

// ReportFailure passes a failed attempt to the observer, and logs the stack of a panic. Call it after the failure is
// committed, or at once for a failure that is not stored.
func (t *Term) ReportFailure(f parking.Failure, attempt int) {
	t.Config.limiter.LogPanic(t.w.log, f, attempt)
	t.Config.Observer.ObserveFailure(eventstore.FailureObservation{
		Consumer: t.lease.Name, Version: t.lease.Version, Topic: f.Topic, Type: f.Message.Type, Kind: f.Kind, Attempt: attempt,
		Parked: f.Due.IsZero() && f.Kind != eventstore.Environment, Err: f.Err,
	})
}

func (t *Term) reportBlocked() {
	counts := t.Blocked.Counts()
	t.w.setParked(counts)
	t.Config.Observer.ObserveParked(eventstore.ParkedObservation{
		Consumer: t.lease.Name, Version: t.lease.Version, Retrying: counts.Retrying, Parked: counts.Parked, Draining: counts.Draining,
		Oldest: counts.Oldest,
	})
}

package consumer

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// Tenure is one period of ownership. One goroutine runs it.
type Tenure struct {
	w       *Worker
	pool    *service.Pool
	db      *pgxpool.Pool // pool.Work
	lease   *lease
	held    context.Context // ends when the lease is lost, the segment falls to another, or the worker is asked to end
	work    context.Context // the same, but a batch in hand gets its grace unless the lease is lost
	settled func()          // called after each commit
	place   place           // where waiters look
	awaited <-chan struct{} // receives when one has looked

	applied Progress     // committed
	ceiling registry.Cut // the last result of Spec.Ceiling
	plans   plans
	aside   map[int]struct{} // the partitions of which something is set aside, for waiters
}

// tenure runs the worker's loop until the lease is lost, the worker is asked to end, or something fails that needs the
// lease to be taken again; the error says which.
func (w *Worker) tenure(ctx context.Context, pool *service.Pool, l *lease, settled func()) error {
	held, lose := context.WithCancelCause(ctx)
	work, abandon := context.WithCancelCause(context.WithoutCancel(ctx))
	var background sync.WaitGroup
	defer background.Wait()
	defer abandon(errShutdown)
	defer lose(errShutdown)

	background.Go(func() {
		l.renew(work, func(err error) { // nothing that is under way can commit
			lose(err)
			abandon(err)
		})
	})
	background.Go(func() {
		defer abandon(errShutdown)
		if w.untilMoved(held) {
			lose(errMoved)
			select {
			case <-work.Done():
			case <-ctx.Done():
			case <-time.After(max(w.cfg.Lease, grace)):
				return
			}
		}
		backoff.Sleep(work, pool.Latency.Extend(grace))
	})

	t := &Tenure{
		w: w, pool: pool, db: pool.Work, lease: l, held: held, work: within(work, w.spec.Ref), settled: settled,
		place: place{w.spec.Ref, w.spec.Segment, l.StoreEpoch}, applied: l.applied,
		plans: plans{some: true},
	}
	if w.spec.partial() {
		t.place.segment = -1 // waiters do not look there, and ask the database
	}
	w.become(Running, "")
	t.note()
	t.tellParked()
	defer t.forget()
	defer w.cfg.Lines.flush(w.log)
	t.aside = l.parked.Partitions()
	t.awaited = signals.enter(t.place, t.reachedNow())
	defer signals.leave(t.place)
	err := w.loop(t)
	if ctx.Err() == nil && held.Err() != nil && !errors.Is(err, errLost) {
		var stop *stopError
		if cause := context.Cause(held); !errors.As(err, &stop) && cause != nil && !errors.Is(cause, errShutdown) {
			return cause
		}
	}
	return err
}

func (t *Tenure) committed(to Progress) {
	t.applied = to
	signals.move(t.place, t.reachedNow())
	t.note()
	t.settled()
}

func (t *Tenure) reachedNow() Reached {
	return Reached{Applied: t.applied, Home: t.w.cfg.Home, Aside: t.aside, TimelineStart: t.lease.timelineStart}
}

func (t *Tenure) note() {
	t.w.mu.Lock()
	t.w.status.Applied = t.applied.Floor()
	t.w.mu.Unlock()
}

// forget: another owner may set aside or release from now on.
func (t *Tenure) forget() {
	t.w.mu.Lock()
	t.w.status.Parked = parking.Counts{}
	t.w.mu.Unlock()
}

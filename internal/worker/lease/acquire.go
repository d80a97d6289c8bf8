package lease

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/crash"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// statementTimeout limits a statement about a lease, so that a shutdown ends in time. Like all timeouts of a worker, it
// is extended by the latency of the database.
const statementTimeout = time.Second

var errNotInstalled = errors.New("consumer: not installed in the store")

// acquire tries to take the lease. If it cannot, it returns the state in which the worker waits, and the reason.
//
// Spec.StandbyReason is called before the takeover, so that a worker that must stand by does not fence another. It is
// called again afterwards, because only that answer holds until the segment is fenced.
func (w *Worker) acquire(ctx context.Context, pool *service.Pool) (t *Term, state State, reason string, err error) {
	t = &Term{
		Config: &w.cfg, Pool: pool, w: w,
		lease: registry.Lease{Ref: w.spec.Ref, Segment: w.spec.Segment, Owner: w.owner, Duration: w.cfg.Lease},
	}
	result, err := runBatched(context.WithoutCancel(ctx), pool, registry.Poll, registry.LeaseRequest{Lease: t.lease})
	// A finished rebuild deletes the rows of its shadow version. The workers of that version must stand by instead of
	// reporting an error.
	deleted := result == registry.NoRow && w.spec.LazyStandbyReason
	if err == nil && (result == registry.OK || deleted || !w.spec.LazyStandbyReason && !time.Now().Before(w.nextReasonAt)) {
		reason, err = w.standbyReason(ctx, pool)
	}
	if err == nil && reason == "" && result == registry.OK {
		if err = t.takeOver(ctx); err == nil {
			reason, err = w.standbyReason(ctx, pool)
		} else if errors.Is(err, pgx.ErrNoRows) { // another worker was faster
			result, err = registry.Owned, nil
		}
	}
	if t.lease.Epoch != 0 && (err != nil || reason != "") {
		t.release(ctx)
	}
	switch {
	case err != nil:
		return nil, Waiting, "", fmt.Errorf("consumer: take the lease of %s: %w", w.spec.Ref, err)
	case reason != "", result == registry.Owned:
		return nil, Standby, reason, nil
	case result == registry.NoRow:
		return nil, Waiting, "", errNotInstalled
	case result == registry.Paused:
		return nil, Paused, "", nil
	}
	w.nextReasonAt = time.Time{}
	return t, Running, "", nil
}

func (w *Worker) standbyReason(ctx context.Context, pool *service.Pool) (reason string, err error) {
	if w.spec.StandbyReason == nil {
		return "", nil
	}
	w.nextReasonAt = time.Time{}
	timeout := min(w.cfg.Lease, statementTimeout)
	err = pool.Latency.WithConn(context.WithoutCancel(ctx), pool.Leases, timeout, func(ctx context.Context, db pgsql.Conn) (err error) {
		reason, err = w.spec.StandbyReason(ctx, db)
		return err
	})
	if reason == "" && err == nil {
		w.nextReasonAt = time.Now().Add(w.cfg.Lease)
	}
	return reason, err
}

// uncancellable returns a context with a timeout, for a statement that a shutdown must not cancel: a lease in an
// unknown state cannot be released.
func (t *Term) uncancellable(ctx context.Context) (context.Context, context.CancelFunc) {
	return t.Pool.Latency.WithTimeout(context.WithoutCancel(ctx), min(t.lease.Duration, statementTimeout))
}

// takeOver takes the lease and loads the segment's state. It may wait for a row lock, so it does not use the
// connections that are reserved for leases.
func (t *Term) takeOver(ctx context.Context) error {
	db, err := t.Pool.Work.Acquire(ctx)
	if err != nil {
		return err
	}
	defer db.Release()
	ctx, cancel := t.uncancellable(ctx)
	defer cancel()
	t.setExpiry(time.Now(), t.lease.Duration)
	t.lease.AfterOutage = t.w.Status().State == Waiting
	if t.Takeover, err = t.lease.Take(ctx, db); err != nil {
		return err
	}
	if t.Crashed && t.CrashedBefore {
		crash.Watch(t.Pool, crash.Period)
	} else if t.Crashed { // a single crash is usually an accident, so watch only the work that it interrupted
		crash.Watch(t.Pool, t.lease.Duration)
	}
	t.parkedRev, t.Partitions = t.lease.ParkedRev, cmp.Or(t.w.spec.Partitions, t.Partitions)
	if err := db.QueryRow(ctx, pgsql.Expand(timelineSQL, t.lease.Store)).Scan(&t.TimelineStart, &t.Timeline); err != nil {
		return err
	}
	// This needs its own statement. The takeover may have waited for the previous owner's last commit, and its snapshot
	// does not include that commit.
	if t.applied, err = t.readProgress(ctx, db); err != nil {
		return fmt.Errorf("read the checkpoints: %w", err)
	}
	owner := parking.Owner{Schema: t.lease.Store, Consumer: t.lease.Name, Version: t.lease.Version}
	if t.w.spec.SplitsBacklogs {
		if err := owner.SplitBacklogs(ctx, db); err != nil {
			return err
		}
	}
	// If the blocked keys have changed since the takeover, so has parked_rev, and this owner cannot commit.
	t.Blocked, err = parking.Load(ctx, db, owner, t.First, t.Last)
	return err
}

// readProgress adds the partitions that are ahead to the segment's checkpoint.
func (t *Term) readProgress(ctx context.Context, db pgsql.DB) (Progress, error) {
	applied := Progress{floor: t.Checkpoint}
	rows, _ := db.Query(ctx, pgsql.Expand(aheadSQL, t.lease.Store), t.lease.Name, t.lease.Version, t.First, t.Last)
	var partition int
	var at int64
	_, err := pgx.ForEachRow(rows, []any{&partition, &at}, func() error {
		if partition < 0 || partition >= t.Partitions {
			return fmt.Errorf("found a checkpoint for partition %d of %d", partition, t.Partitions)
		}
		if applied.ahead == nil {
			applied.ahead = make([]int64, t.Partitions)
		}
		applied.ahead[partition] = at
		return nil
	})
	return applied, err
}

// setExpiry records that the lease lasts for d from the time when it was requested.
func (t *Term) setExpiry(requested time.Time, d time.Duration) {
	expiry := requested.Add(d)
	t.expiry.Store(&expiry)
}

// expired reports whether the lease has expired by either clock. The monotonic clock may stop while the machine sleeps,
// and the wall clock may be set back.
func (t *Term) expired() bool {
	now, expiry := time.Now(), *t.expiry.Load()
	return !now.Before(expiry) || !now.Round(0).Before(expiry.Round(0))
}

// keepRenewed renews the lease until ctx ends. It returns an error if the lease is lost, the consumer is paused, or
// renewals fail until the lease expires.
func (t *Term) keepRenewed(ctx context.Context) error {
	interval := t.lease.Duration / 3
	for next := interval; sleepToTick(ctx, next); {
		switch err := t.renew(ctx, interval); {
		case ctx.Err() != nil:
			return nil
		case err == nil:
			next = interval
		case errors.Is(err, ErrLost), errors.Is(err, errPaused), t.expired():
			return err
		default:
			next = min(interval/4, time.Second)
		}
	}
	return nil
}

// sleepToTick sleeps for at most period, and wakes together with all workers that use the same period.
func sleepToTick(ctx context.Context, period time.Duration) bool {
	return backoff.Sleep(ctx, time.Until(backoff.NextTick(time.Now(), period)))
}

// renew extends the lease once. It returns ErrLost or errPaused if the term must end.
func (t *Term) renew(ctx context.Context, timeout time.Duration) error {
	requested := time.Now()
	switch result, err := t.update(ctx, registry.Renew, timeout); {
	case err != nil:
		return fmt.Errorf("consumer: renew the lease of %s: %w", t.lease.Ref, err)
	case result == registry.NoRow:
		return ErrLost
	case result == registry.Paused:
		return errPaused
	}
	t.setExpiry(requested, t.lease.Duration)
	return nil
}

// release lets the next owner take over at once. If it fails, the lease expires.
func (t *Term) release(ctx context.Context) {
	_, _ = t.update(context.WithoutCancel(ctx), registry.Release, statementTimeout)
}

// timelineSQL records a failover that has not been recorded yet.
const timelineSQL = `SELECT {schema}.ensure_timeline(), {schema}.server_timeline()`

var aheadSQL = registry.AheadSQL("$1", "$2") + " AND partition BETWEEN $3 AND $4"

package consumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// lease is the right to apply, as it was when it was taken. Whether it still holds is decided by commit_batch alone.
type lease struct {
	registry.Lease // never changed, so that renewals can read it
	registry.Takeover
	pool      *service.Pool
	parkedRev int64 // the current one
	applied   Progress
	parked    *parking.Set
	filter    eventstore.Filter

	timelineStart int64 // see Reached

	until atomic.Pointer[time.Time] // as far as this process knows
}

// takePatience limits a statement about a lease, so that a shutdown ends in time. Like all timeouts of a worker, it is
// extended by the latency of the database.
const takePatience = time.Second

// errNotInstalled: the consumer's rows are not there (any more).
var errNotInstalled = errors.New("consumer: not installed in the store")

// take tries to become the owner. Without a lease it returns the state in which the worker waits, and the reason.
//
// Spec.Abstains is asked before the takeover, so that an abstaining worker takes the segment from nobody, and again
// after it: that answer holds until the epoch is raised. So does the filter.
func (w *Worker) take(ctx context.Context, pool *service.Pool) (l *lease, state State, why string, err error) {
	l = &lease{pool: pool, Lease: registry.Lease{Ref: registry.Ref(w.spec.Ref), Segment: w.spec.Segment, Owner: w.owner, Duration: w.cfg.Lease}}
	result, err := batched(context.WithoutCancel(ctx), pool, registry.Poll, registry.LeaseRequest{Lease: l.Lease})
	// A finished rebuild deletes the rows of its shadow, whose workers then abstain.
	gone := result == registry.NoRow && w.spec.AbstainsOnTake
	if err == nil && (result == registry.OK || gone || !w.spec.AbstainsOnTake && !time.Now().Before(w.nextAbstains)) {
		why, err = w.abstains(ctx, pool)
	}
	if err == nil && why == "" && result == registry.OK {
		if err = w.takeOver(ctx, l); err == nil {
			why, err = w.abstains(ctx, pool)
		} else if errors.Is(err, pgx.ErrNoRows) { // another worker was faster
			result, err = registry.Owned, nil
		}
	}
	if l.Epoch != 0 && (err != nil || why != "") {
		l.release(ctx)
	}
	switch {
	case err != nil:
		return nil, Waiting, "", fmt.Errorf("consumer: take the lease of %s: %w", w.spec.Ref, err)
	case why != "", result == registry.Owned:
		return nil, Standby, why, nil
	case result == registry.NoRow:
		return nil, Waiting, "", errNotInstalled
	case result == registry.Paused:
		return nil, Paused, "", nil
	}
	l.filter, w.nextAbstains = w.spec.Filter, time.Time{}
	if w.spec.Select != nil {
		l.filter = w.spec.Select()
	}
	return l, Running, "", nil
}

func (w *Worker) abstains(ctx context.Context, pool *service.Pool) (why string, err error) {
	if w.spec.Abstains == nil {
		return "", nil
	}
	w.nextAbstains = time.Time{}
	err = pool.Latency.WithConn(context.WithoutCancel(ctx), pool.Leases, w.leaseTimeout(), func(ctx context.Context, db pgsql.Conn) (err error) {
		why, err = w.spec.Abstains(ctx, db)
		return err
	})
	if why == "" && err == nil {
		w.nextAbstains = time.Now().Add(w.cfg.Lease)
	}
	return why, err
}

// takeOver takes the lease and loads the segment's state. It may wait for a row lock, so it stays off the reserve.
func (w *Worker) takeOver(ctx context.Context, l *lease) error {
	db, err := l.pool.Work.Acquire(ctx)
	if err != nil {
		return err
	}
	defer db.Release()
	ctx, cancel := l.pool.Latency.WithTimeout(context.WithoutCancel(ctx), w.leaseTimeout())
	defer cancel()
	l.renewed(time.Now(), w.cfg.Lease)
	if l.Takeover, err = l.Take(ctx, db); err != nil {
		return err
	}
	l.parkedRev, l.Partitions = l.ParkedRev, cmp.Or(w.spec.Partitions, l.Partitions)
	if err := db.QueryRow(ctx, pgsql.Expand(timelineSQL, l.Store)).Scan(&l.timelineStart); err != nil {
		return err
	}
	// In a statement of its own: that of the takeover may have waited for the last commit of the owner before, and would
	// see these rows as they were before it.
	if l.applied, err = l.ahead(ctx, db); err != nil {
		return fmt.Errorf("read the checkpoints: %w", err)
	}
	// Also behind the takeover. Who has changed something since has raised parked_rev, and this owner cannot commit.
	l.parked, err = parking.Load(ctx, db, w.spec.parkingOwner(), l.First, l.Last)
	return err
}

// leaseTimeout limits a statement that must not be cancelled at shutdown: a lease in an unknown state cannot be released.
func (w *Worker) leaseTimeout() time.Duration { return min(w.cfg.Lease, takePatience) }

// current returns the lease as commits must present it.
func (l *lease) current() registry.Lease {
	current := l.Lease
	current.ParkedRev = l.parkedRev
	return current
}

// ahead reads which partitions of the segment are beyond its floor.
func (l *lease) ahead(ctx context.Context, db pgsql.DB) (Progress, error) {
	applied := Progress{floor: l.Checkpoint}
	rows, err := db.Query(ctx, pgsql.Expand(aheadSQL, l.Store), l.Name, l.Version, l.First, l.Last)
	if err != nil {
		return applied, err
	}
	var partition int
	var at int64
	_, err = pgx.ForEachRow(rows, []any{&partition, &at}, func() error {
		if partition < 0 || partition >= l.Partitions {
			return fmt.Errorf("there is one for partition %d of %d", partition, l.Partitions)
		}
		if applied.ahead == nil {
			applied.ahead = make([]int64, l.Partitions)
		}
		applied.ahead[partition] = at
		return nil
	})
	return applied, err
}

// AnySource is the stored source of a consumer that has a start position but has not run yet.
const AnySource = "any"

// follow records what the consumer follows from now on. A change is refused once something is applied, unless both are
// the whole log: what the one has left out, or called otherwise, the other would not make good.
func (w *Worker) follow(ctx context.Context, db *pgxpool.Pool, l *lease) error {
	carries := CarriedBy(w.source)
	switch {
	case carries == l.Source:
		return nil
	case keeps(w.source, l.Source):
		return nil
	case !l.applied.IsZero() && l.Source != AnySource:
		return &stopError{fmt.Errorf("consumer: %s has followed %s up to position %s and cannot go on with %s: "+
			"give it its old source back, or install a new version, which begins anew",
			w.spec.Ref, sourceText(l.Source), l.applied.Floor(), sourceText(carries))}
	}
	if _, err := registry.SwapSource(ctx, db, l.Ref, l.Source, carries); err != nil {
		return fmt.Errorf("consumer: record the source of %s: %w", w.spec.Ref, err)
	}
	return nil
}

func keeps(s Source, record string) bool {
	k, ok := s.(Keeper)
	return ok && k.Keeps(record)
}

func sourceText(carries string) string {
	if carries == "" {
		return "the log"
	}
	return carries
}

// renewed notes that the lease was asked for at a time, and granted. It counts as held until its time is over by the
// clock that has run on for longer: a monotonic one may stand still while the machine sleeps, and a wall clock be set.
func (l *lease) renewed(asked time.Time, lease time.Duration) {
	until := asked.Add(lease)
	l.until.Store(&until)
}

func (l *lease) expired() bool {
	now, until := time.Now(), *l.until.Load()
	return !now.Before(until) || !now.Round(0).Before(until.Round(0))
}

// renew keeps the lease until ctx ends, and calls lose when it is gone, paused, or could not be renewed in time.
func (l *lease) renew(ctx context.Context, lose func(error)) {
	every := l.Duration / 3
	for next := every; sleepToTick(ctx, next); {
		err := l.renewOnce(ctx, every)
		switch {
		case ctx.Err() != nil:
			return
		case err == nil:
			next = every
		case errors.Is(err, errLost), errors.Is(err, errPaused), l.expired():
			lose(err)
			return
		default:
			next = min(every/4, time.Second)
		}
	}
}

// sleepToTick sleeps for at most period, and wakes together with all workers that use the same period.
func sleepToTick(ctx context.Context, period time.Duration) bool {
	return backoff.Sleep(ctx, time.Until(backoff.NextTick(time.Now(), period)))
}

// renewOnce returns nil when the lease is renewed, and errLost or errPaused when it must be given up.
func (l *lease) renewOnce(ctx context.Context, patience time.Duration) error {
	asked := time.Now()
	switch result, err := l.update(ctx, registry.Renew, patience); {
	case err != nil:
		return fmt.Errorf("consumer: renew the lease of %s: %w", l.Ref, err)
	case result == registry.NoRow:
		return errLost
	case result == registry.Paused:
		return errPaused
	}
	l.renewed(asked, l.Duration)
	return nil
}

// release lets the next owner in at once. When it fails the lease runs out by itself.
func (l *lease) release(ctx context.Context) {
	_, _ = l.update(context.WithoutCancel(ctx), registry.Release, takePatience)
}

// timelineSQL records a failover that nobody has recorded yet.
const timelineSQL = `SELECT {schema}.ensure_timeline()`

const aheadSQL = `SELECT partition, applied FROM {schema}.checkpoints WHERE consumer = $1 AND version = $2 AND topic = '' AND partition BETWEEN $3 AND $4`

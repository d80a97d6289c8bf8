package consumer

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/lease"
)

// Bulk folds many batches in memory and writes the result in one transaction. It is not reused. After any error, its
// events are read again and passed to the [Applier].
type Bulk interface {
	// Add folds events. db is not a transaction. If full is true, only the rest of an append follows before Flush.
	Add(ctx context.Context, db pgsql.DB, events []eventstore.RecordedEvent) (full bool, err error)
	// Rows returns the number of rows that Flush would write, or 0 if that is unknown.
	Rows() int
	// Flush writes the result in the transaction of the checkpoint.
	Flush(ctx context.Context, tx pgx.Tx) error
}

// maxBulks is the number of [Bulk] values that the workers of a pool may fill at once, which limits their memory.
// Further workers apply ordinary batches.
const maxBulks = 2

// rowCost is the usual time to write a row of a [Bulk], and to load it again for the next one.
const rowCost = 10 * time.Microsecond

// bulkDuration returns how long a [Bulk] may be filled. That limits the work that a crash loses, and the age of the
// reported progress. It grows if the last flush was slow, or if the next one has many rows.
func bulkDuration(lastFlush time.Duration, rows int) time.Duration {
	return min(max(2*time.Second, 20*lastFlush, 20*time.Duration(rows)*rowCost), 10*time.Second)
}

type bulksKey struct{}

// applyInBulk applies a batch together with the following ones if the worker is far behind. Otherwise it applies only
// that batch.
func (l *batchLoop) applyInBulk(batch Batch) error {
	if l.w.spec.Rebuild.Bulk == nil || !batch.More || len(batch.Events) == 0 || l.w.rate() > 0 || l.Blocked.Len() > 0 ||
		!l.reached.Covers(l.w.bulkFailed) || !l.recovery.exempt {
		return l.applyWhole(batch)
	}
	running := lease.Shared[atomic.Int64](l.Pool, bulksKey{})
	var bulk Bulk
	if running.Add(1) <= maxBulks {
		bulk = l.w.spec.Rebuild.Bulk()
	}
	var end func()
	ok := bulk != nil
	if ok {
		end, ok = l.noteBulk()
	}
	if !ok {
		running.Add(-1)
		return l.applyWhole(batch)
	}
	defer running.Add(-1)
	defer end()
	began := time.Now()
	to, n, err := l.fill(bulk, batch)
	if err == nil {
		filled := time.Now()
		err = l.transactWith(l.work, planInput{applier: flush{bulk}, events: batch.Events}, to, nil)
		l.lastFlush = time.Since(filled)
	}
	l.Config.Observer.ObserveBatch(eventstore.BatchObservation{
		Consumer: l.w.spec.Name, Version: l.w.spec.Version, Events: n, Through: to.Floor(), Duration: time.Since(began), Err: err,
	})
	if err == nil {
		l.SetApplied(to)
		l.reached = to
		l.SetRecovered()
		return nil
	}
	if errors.Is(err, lease.ErrLost) || l.Held.Err() != nil {
		return err
	}
	l.w.bulkFailed = to
	return l.open()
}

// fill adds batches until bulk is full or the feed has no more, and then up to the end of an open append. It returns the
// progress they lead to and their event count.
func (l *batchLoop) fill(bulk Bulk, batch Batch) (to Progress, n int, err error) {
	began := time.Now()
	first := batch.Events[0].Position
	to = l.reached
	add := func(batch Batch) (bool, error) {
		to = batch.progressAfter(to, l.Partitions, len(batch.Events))
		n += len(batch.Events)
		return l.addToBulk(bulk, batch.Events)
	}
	for ; err == nil; batch, err = l.next(time.Now()) {
		full, err := add(batch)
		if err != nil {
			return to, n, err
		}
		if full || !batch.More || l.w.rate() > 0 || time.Since(began) > bulkDuration(l.lastFlush, bulk.Rows()) {
			break
		}
	}
	if err != nil || !l.keepsWhole() {
		return to, n, err
	}
	extent, open, err := l.openAt(first, batch.Floor)
	for open && err == nil {
		if batch, err = l.next(time.Time{}); err == nil {
			batch, err = l.withoutOpen(batch)
		}
		if err == nil {
			_, err = add(batch)
		}
		open = batch.Floor.Ordinal() < extent.Last && !betweenAppends(l.w.source, batch.Floor)
	}
	return to, n, err
}

func (l *batchLoop) addToBulk(bulk Bulk, events []eventstore.RecordedEvent) (bool, error) {
	if len(events) == 0 {
		return false, nil
	}
	var full bool
	r, err := l.attempt(l.work, events, func(ctx context.Context, r *attemptResult) { full, r.err = bulk.Add(ctx, l.Pool.Work, events) })
	if err := cmp.Or(err, r.err); err != nil {
		return false, err
	}
	return full, nil
}

// flush is the [Applier] and [Plan] that write a [Bulk].
type flush struct{ Bulk }

func (f flush) Plan(context.Context, []eventstore.RecordedEvent) (Plan, error) { return f, nil }
func (f flush) Apply(ctx context.Context, tx pgx.Tx, _ *pgx.Batch) error       { return f.Flush(ctx, tx) }
func (flush) Load(*pgx.Batch)                                                  {}
func (flush) Relaxed() bool                                                    { return true }

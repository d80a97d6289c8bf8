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
)

// Bulk folds many batches in memory and writes the result once. It is used for one transaction. After any error its
// events are read again and passed to the [Applier].
type Bulk interface {
	// Add folds events. db is not a transaction. full asks for Flush.
	Add(ctx context.Context, db pgsql.DB, events []eventstore.RecordedEvent) (full bool, err error)
	// Flush writes the result in the transaction of the checkpoint.
	Flush(ctx context.Context, tx pgx.Tx) error
}

// maxBulks bounds the memory of a process. Further workers apply single batches meanwhile.
const maxBulks = 2

// bulkFor bounds the work that a crash loses, and the age of the reported progress. It grows if flushes are slow.
func bulkFor(lastFlush time.Duration) time.Duration {
	return min(max(2*time.Second, 20*lastFlush), 10*time.Second)
}

type bulksKey struct{}

// applyAll applies a batch, in bulk with the following ones if the worker is far behind.
func (a *application) applyAll(batch Batch) error {
	if a.w.spec.Bulk == nil || !batch.More || len(batch.Events) == 0 || a.w.rate() > 0 || a.lease.parked.Len() > 0 || !a.reached.Covers(a.w.bulkFailed) {
		return a.applyPaced(batch)
	}
	running := shared[atomic.Int64](a.pool, bulksKey{})
	var bulk Bulk
	if running.Add(1) <= maxBulks {
		bulk = a.w.spec.Bulk()
	}
	if bulk == nil {
		running.Add(-1)
		return a.applyPaced(batch)
	}
	defer running.Add(-1)
	began := time.Now()
	to, n, err := a.fill(bulk, batch)
	if err == nil {
		filled := time.Now()
		err = a.transactWith(a.work, flush{bulk}, batch.Events, to, nil)
		a.lastFlush = time.Since(filled)
	}
	a.w.cfg.Observer.ObserveBatch(eventstore.BatchObservation{
		Consumer: a.w.spec.Name, Version: a.w.spec.Version, Events: n, Through: to.Floor(), Duration: time.Since(began), Err: err,
	})
	if err == nil {
		a.committed(to)
		a.reached, a.w.probing = to, false
		return nil
	}
	if errors.Is(err, errLost) || a.held.Err() != nil {
		return err
	}
	a.w.bulkFailed = to
	return a.open()
}

// fill adds batches until bulk is full or the feed has no more. It returns the progress they lead to and their event count.
func (a *application) fill(bulk Bulk, batch Batch) (to Progress, n int, err error) {
	began := time.Now()
	for to = a.reached; err == nil; batch, err = a.next(time.Now()) {
		events, full := batch.Events, false
		to, n = batch.target(to, a.lease.Partitions, len(events)), n+len(events)
		if len(events) > 0 {
			m, err := a.attempt(a.work, events, func(ctx context.Context, m *made) { full, m.err = bulk.Add(ctx, a.db, events) })
			if err := cmp.Or(err, m.err); err != nil {
				return to, n, err
			}
		}
		if full || !batch.More || a.w.rate() > 0 || time.Since(began) > bulkFor(a.lastFlush) {
			break
		}
	}
	return to, n, err
}

// flush is the [Applier] and [Plan] that write a [Bulk].
type flush struct{ Bulk }

func (f flush) Plan(context.Context, []eventstore.RecordedEvent) (Plan, error) { return f, nil }
func (f flush) Apply(ctx context.Context, tx pgx.Tx, _ *pgx.Batch) error       { return f.Flush(ctx, tx) }
func (flush) Load(*pgx.Batch)                                                  {}
func (flush) Relaxed() bool                                                    { return true }

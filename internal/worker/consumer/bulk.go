package consumer

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// Bulk folds many batches in memory and writes the result in one transaction. It is not reused. After an error, another
// Bulk gets the events before the failure, and the [Applier] gets the failed ones.
type Bulk interface {
	// Add folds events. db is not a transaction. If full is true, only the rest of an append follows before Flush. If
	// one event is at fault, the error should be a [*FoldError].
	Add(ctx context.Context, db pgsql.DB, events []eventstore.RecordedEvent) (full bool, err error)
	// Rows returns the number of rows that Flush would write, or 0 if that is unknown.
	Rows() int
	// Size estimates the bytes that the Bulk holds.
	Size() int
	// Flush writes the result in the transaction of the checkpoint.
	Flush(ctx context.Context, tx pgx.Tx) error
}

// rowCost is the usual time to write a row of a [Bulk], and to load it again for the next one.
const rowCost = 10 * time.Microsecond

// bulkDuration returns how long a [Bulk] may be filled, which limits the work that a crash loses. It grows if the last
// flush was slow, or if the next one has many rows.
func bulkDuration(lastFlush time.Duration, rows int) time.Duration {
	return min(max(2*time.Second, 20*lastFlush, 60*time.Duration(rows)*rowCost), time.Minute)
}

// filling is a [Bulk] with what the worker has added to it.
type filling struct {
	Bulk
	memory  *bulkShare
	began   time.Time
	limit   int64            // the last position that it may cover
	to      Progress         // after its events
	events  int              // their number, with the skipped ones
	skipped *parking.Changes // nil unless a key is blocked
	cut     bool             // the feed has delivered events beyond limit
}

// mayFoldInBulk reports whether a batch may begin a [Bulk]. Retries wait until that has ended, because they could change
// its rows. A key that drains, and a backlog, need many turns between batches instead.
func (l *batchLoop) mayFoldInBulk(batch Batch) bool {
	if l.w.spec.Rebuild.Bulk == nil || !batch.More || len(batch.Events) == 0 || l.w.rate() > 0 || !l.recovery.exempt {
		return false
	}
	return l.Blocked.Len() == 0 || !l.holdsQueued && l.Blocked.Counts().Draining == 0 && len(l.Blocked.Behind()) == 0
}

// applyInBulk applies a batch together with the following ones if the worker is far behind. Otherwise it applies only
// that batch.
func (l *batchLoop) applyInBulk(batch Batch) error {
	if !l.mayFoldInBulk(batch) {
		return l.applyWhole(batch)
	}
	limit, err := l.bulkLimit(batch)
	if err != nil {
		return err
	}
	f := &filling{began: time.Now(), limit: limit, to: l.reached}
	if limit > 0 {
		f.Bulk = l.w.spec.Rebuild.Bulk()
	}
	if f.Bulk == nil {
		return l.applyWhole(batch)
	}
	end, ok := l.noteBulk()
	if !ok {
		return l.applyWhole(batch)
	}
	defer end()
	f.memory = lease.Shared[bulkBudget](l.Pool, bulkBudgetKey{}).join()
	defer f.memory.leave()
	if l.Blocked.Len() > 0 {
		f.skipped = l.Blocked.Change()
	}
	return l.commitBulk(f, batch)
}

// commitBulk fills f, beginning with a batch, and writes it. After a failure, the feed starts again at the checkpoint.
func (l *batchLoop) commitBulk(f *filling, batch Batch) error {
	err := l.fill(f, batch)
	if err == nil {
		filled := time.Now()
		err = l.transactWith(l.work, planInput{applier: flush{f.Bulk}, events: batch.Events}, f.to, f.skipped)
		l.lastFlush = time.Since(filled)
		if err != nil {
			l.w.bulkFailed = bulkFailure{end: f.to, inFlush: true}
		}
	}
	l.Config.Observer.ObserveBatch(eventstore.BatchObservation{
		Consumer: l.w.spec.Name, Version: l.w.spec.Version, Events: f.events, Through: f.to.Floor(), Duration: time.Since(f.began), Err: err,
	})
	switch {
	case err == nil:
		l.SetApplied(f.to)
		l.reached = f.to
		l.SetRecovered()
		if !f.cut {
			return nil
		}
	case errors.Is(err, lease.ErrLost) || l.Held.Err() != nil:
		l.w.bulkFailed = bulkFailure{} // no event is at fault
		return err
	default:
		l.w.SetFolded(report.Folded{})
	}
	return l.open()
}

// addBatches adds batches until f is full or the feed has no more.
func (l *batchLoop) addBatches(f *filling, batch Batch) error {
	defer l.startRide(f)()
	for {
		full, err := l.addToBulk(f, batch)
		if err != nil {
			return err
		}
		if full || f.cut || !batch.More || l.w.rate() > 0 || time.Since(f.began) > bulkDuration(l.lastFlush, f.Rows()) {
			return nil
		}
		if batch, err = l.nextFor(f); err != nil {
			return l.failAfter(f.to.Floor().Ordinal(), err)
		}
	}
}

// fill is addBatches, which it continues up to the end of an open append.
func (l *batchLoop) fill(f *filling, batch Batch) error {
	if err := l.addBatches(f, batch); err != nil || !l.keepsWhole() {
		return err
	}
	extent, open, err := l.openAt(batch.Events[0].Position, f.to.Floor())
	for open && err == nil {
		if f.cut {
			return l.failAfter(extent.First-1, errSplitsAppend)
		}
		if batch, err = l.next(time.Time{}); err == nil {
			batch, err = l.withoutOpen(batch)
		}
		if err != nil {
			break
		}
		if _, err := l.addToBulk(f, batch); err != nil {
			return err
		}
		open = f.to.Floor().Ordinal() < extent.Last && !betweenAppends(l.w.source, f.to.Floor())
	}
	if err != nil {
		return l.failAfter(f.to.Floor().Ordinal(), err)
	}
	return nil
}

// addToBulk adds the part of a batch that lies within the limit of f, and reports whether f must be written.
func (l *batchLoop) addToBulk(f *filling, batch Batch) (full bool, err error) {
	batch, f.cut = batch.through(f.limit)
	from := f.to
	if err := l.checkSkips(f.skipped, batch, from.Floor().Ordinal()); err != nil {
		return false, err
	}
	f.to = batch.progressAfter(from, l.Partitions, len(batch.Events))
	f.events += len(batch.Events) + len(batch.part.Indexes)
	batch.Events = withoutBlocked(batch.Events, f.skipped)
	if c, add := l.callOf(batch, f.Bulk); c.events > 0 {
		var isFull bool // an abandoned call may still set it
		r, err := l.attemptCall(l.work, c, func(ctx context.Context, r *attemptResult) { isFull, r.err = add(ctx) })
		if err = cmp.Or(err, r.err); err != nil {
			err = l.failIn(batch, from, f.to, err)
			if failed, ok := errors.AsType[*FoldError](err); ok && failed.Intact {
				f.to, f.cut = from.Raise(l.Partitions, eventstore.PositionAt(failed.At.Ordinal()-1), nil), true
				f.events -= len(batch.part.Indexes) - len(batch.part.Upto(f.to.Floor().Ordinal()).Indexes)
				return true, nil
			}
			return false, err
		}
		full = f.memory.resize(f.Size()) || isFull
	}
	through := f.to.Floor().Ordinal()
	rate := float64(through-l.reached.Floor().Ordinal()) / max(time.Since(f.began), time.Millisecond).Seconds()
	l.w.SetFolded(report.Folded{Through: through, Rate: rate})
	return full, nil
}

// withoutBlocked returns the events whose keys are not blocked, and records the others in c. c may be nil.
func withoutBlocked(events []eventstore.RecordedEvent, c *parking.Changes) []eventstore.RecordedEvent {
	isBlocked := func(e eventstore.RecordedEvent) bool { return c.IsBlocked(parking.Key{PartitionKey: e.PartitionKey}) }
	if c == nil || !slices.ContainsFunc(events, isBlocked) {
		return events
	}
	free := make([]eventstore.RecordedEvent, 0, len(events))
	for _, e := range events {
		if isBlocked(e) {
			c.Skip(parking.Key{PartitionKey: e.PartitionKey}, e.Position)
		} else {
			free = append(free, e)
		}
	}
	return free
}

// flush is the [Applier] and [Plan] that write a [Bulk].
type flush struct{ Bulk }

func (f flush) Plan(context.Context, []eventstore.RecordedEvent) (Plan, error) { return f, nil }
func (f flush) Apply(ctx context.Context, tx pgx.Tx, _ *pgx.Batch) error       { return f.Flush(ctx, tx) }
func (flush) Load(*pgx.Batch)                                                  {}
func (flush) Relaxed() bool                                                    { return true }

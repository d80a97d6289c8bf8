package consumer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/worker/demand"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// batchLoop reads, applies and commits batches for one lease term.
type batchLoop struct {
	*term
	isolator
	feed    Feed
	feedCtx context.Context
	reached Progress // the committed progress, plus the unselected events that were read since

	// holdsQueued is set if queued messages are copied to the store, because the source does not retain them.
	holdsQueued bool
	// inQueue is set while the events of a blocked key's queue are applied as a batch.
	inQueue bool

	appends  appends
	bursts   bursts
	backlogs backlogs
	recovery recovery

	// storedAt is when the last commit began. After a pause, the checkpoint moves past unselected events at once. Under
	// steady appends it moves on a tick, together with the checkpoints of other idle consumers.
	storedAt time.Time

	throttledUntil time.Time
	lastFlush      time.Duration // of a Bulk
	steadyTook     time.Duration // by each recent transaction; it rises in steps, so that one stall does not count
}

func (l *batchLoop) run() error {
	if err := l.open(); err != nil {
		return err
	}
	defer l.close()
	defer l.w.SetFolded(report.Folded{})
	for l.Held.Err() == nil {
		until, err := l.retryBlocked()
		if err != nil {
			return err
		}
		if l.guardsCommits() && l.Blocked.WaitsAfter(l.Applied().Floor()) {
			l.close()
			backoff.Sleep(l.Held, time.Until(backoff.Earliest(l.backlogDue(), until)))
			if err := l.catchUp(false); err != nil {
				return err
			}
			continue
		}
		if l.feed == nil {
			if err := l.open(); err != nil {
				return err
			}
		}
		if l.w.spec.Rebuild.replaying() { // its switch, or its first reader, waits for it
			l.Pace.Attend(demand.Briefly)
		}
		until = backoff.Earliest(l.awaitCheckpoint(), until)
		batch, err := l.next(backoff.Earliest(l.backlogDue(), until))
		if err != nil {
			return l.sourceError(err)
		}
		if batch.empty() {
			err = l.advance(batch)
		} else {
			l.storedAt = time.Now()
			l.recovery.exempt = !l.mayHaveKilled(batch)
			err = l.applyInBulk(batch)
			l.recovery.exempt = false
		}
		if err == nil {
			err = l.catchUp(batch.More)
		}
		if err != nil {
			return err
		}
	}
	return l.Held.Err()
}

// open starts a feed at the committed progress, and closes any earlier one.
func (l *batchLoop) open() error {
	l.close()
	l.reached = l.Applied()
	l.appends.open = nil
	if l.w.spec.Rebuild.Ceiling != nil {
		l.feedCtx, l.feed = l.Held, &ceilingFeed{t: l.term, reached: l.reached, refresh: time.Now(), delay: backoff.Exponential{Max: time.Second}}
		return nil
	}
	ctx, feed, err := l.openFeed(l.Held, l.reached)
	if err != nil {
		return l.sourceError(err)
	}
	l.feedCtx, l.feed = ctx, feed
	return nil
}

func (l *batchLoop) close() {
	if l.feed != nil {
		l.feed.Close()
		l.feed = nil
	}
}

func (l *batchLoop) next(until time.Time) (Batch, error) {
	batch, err := l.feed.Next(l.feedCtx, until)
	return l.own(batch), err
}

// own returns a batch of the feed without the events of other segments, discarded events, and those that a [Skipper]
// has applied. It begins with the events that the last batch has left open.
func (l *batchLoop) own(batch Batch) Batch {
	if l.w.spec.Segments > 1 {
		batch.Events = slices.DeleteFunc(slices.Clone(batch.Events), func(e eventstore.RecordedEvent) bool {
			return e.Partition < l.First || e.Partition > l.Last
		})
	}
	if batch.ofLog() {
		batch.Events = l.unapplied(batch.Events)
	} else {
		batch.Events = l.leftOut.Without(batch.Events)
	}
	if open := l.appends.open; len(open) > 0 {
		batch.Events = slices.Concat(open, batch.Events)
	}
	l.appends.open = nil
	return batch
}

// unapplied returns events of a log without the discarded ones, and those that a [Skipper] has applied.
func (l *batchLoop) unapplied(events []eventstore.RecordedEvent) []eventstore.RecordedEvent {
	events = l.leftOut.Without(events)
	if s, ok := l.w.spec.Applier.(Skipper); ok {
		return slices.DeleteFunc(slices.Clone(events), func(e eventstore.RecordedEvent) bool { return s.AlreadyApplied(&e) })
	}
	return events
}

// advance moves the checkpoint past unselected events, because readers may be waiting for their positions.
func (l *batchLoop) advance(batch Batch) error {
	l.reached = batch.progressAfter(l.reached, l.Partitions, 0)
	if !batch.More && l.Applied().Covers(l.reached) {
		l.SetIdle()
	}
	if l.Applied().Covers(l.reached) || !batch.More && time.Until(l.Pace.ReadersDue(l.storedAt)) > 0 {
		return nil
	}
	l.storedAt = time.Now()
	if _, log := l.feed.(*LogFeed); log && l.TryAdvance(l.reached) {
		return nil
	}
	return l.Commit(l.reached, nil, nil)
}

// outcome is the result of one transaction for the first events of a batch. If both committed and err are set, the
// error belongs to the event after the committed ones.
type outcome struct {
	done      int // number of events that were committed, or that were tried if the transaction failed
	to        Progress
	committed bool
	ran       int  // number of those events that were passed to the Applier instead of being skipped
	lastRan   int  // index of the last of those
	waits     bool // the rest of the batch must wait for a blocked key
	err       error
}

// apply commits a batch: in one transaction, or in several if events fail.
func (l *batchLoop) apply(batch Batch) error {
	if batch.backlog == nil && batch.trial == nil { // the events of a backlog were counted when they joined it
		l.Config.Budget.RecordFirstAttempts(l.Retrier.Now(), len(batch.Events))
		l.findBursts(batch)
	}
	if err := l.checkRoom(batch.Held); err != nil {
		return err
	}
	for n := len(batch.Events); !batch.empty(); {
		n = l.throttle(n)
		if err := l.Held.Err(); err != nil {
			return err
		}
		if s := l.suspect; s.attempts >= l.Config.Attempts {
			if i := slices.IndexFunc(batch.smallest(), s.is); i >= 0 {
				return Stop(blameHandler(l.w.handlerError(batch.Events[i], s.attempts, s.err)))
			}
		}
		size, err := l.shareTransaction(batch, l.batchSize(batch.Events, n))
		if err == nil {
			size, err = l.wholeSize(batch, size)
		}
		if err != nil {
			return err
		}
		l.chargeThrottle(size)
		began := time.Now()
		var o outcome
		if l.usesSavepoints() {
			o = l.applyWithSavepoints(batch, size)
		} else {
			o = l.applyAsBatch(batch, size)
		}
		took := time.Since(began)
		if batch.backlog == nil {
			l.Config.Observer.ObserveBatch(eventstore.BatchObservation{
				Consumer: l.w.spec.Name, Version: l.w.spec.Version, Events: o.done, Through: o.to.Floor(), Marks: batch.observedMarks(o.done),
				Duration: took, Err: o.err,
			})
		}
		if o.committed {
			l.steadyTook = min(took, 2*l.steadyTook+10*time.Millisecond)
			l.noteTransaction(batch, o, took)
			l.SetApplied(o.to)
			l.reached = o.to
			if l.noteCommitted(batch.Events[:o.done]) {
				l.w.SetState(lease.Running, "")
			}
			if o.waits && batch.backlog == nil {
				l.close() // the feed has delivered the rest
			}
			if o.waits {
				return nil
			}
			batch = batch.after(o.done)
			n = len(batch.Events)
		}
		if o.err != nil {
			if n, err = l.handleFailure(batch, o); err != nil {
				return err
			}
		}
	}
	return nil
}

// handleFailure returns how many events to try after a failed transaction, or the error that ends the term.
func (l *batchLoop) handleFailure(batch Batch, o outcome) (int, error) {
	failed, ok := errors.AsType[*failedError](o.err)
	if !ok && o.ran > 1 && isOutOfMemory(o.err) {
		return l.afterOutOfMemory(batch, o)
	}
	if !ok {
		return 0, o.err
	}
	if failed.index < 0 && notGranted(failed.err) {
		remedy := "give this role the privileges from `daybook grants`, and SELECT, INSERT, UPDATE, DELETE on its read models"
		if l.w.spec.Grants != "" {
			remedy = "as the tables' owner, run `" + l.w.spec.Grants + "`; `daybook grants` covers only the store"
		}
		return 0, fmt.Errorf("consumer: %s: %w: %s", l.Ref(), failed.err, remedy)
	}
	if err := l.outlineBatch(batch); err != nil {
		return 0, err
	}
	if l.afterAppendFailure(batch, failed, o) {
		return o.done, nil
	}
	events := batch.Events
	d := l.afterBatchFailure(events, failed, o)
	unavoidable := len(batch.smallest()) // no transaction can commit without these events
	if failed.kind == eventstore.Environment && failed.index >= 0 && failed.index < unavoidable {
		d = decision{action: awaitDependency, index: failed.index}
	}
	switch d.action {
	case awaitDependency:
		return 0, l.dependencyError(events[d.index], failed)
	case abort:
		return 0, fmt.Errorf("consumer: skip events for %s: %w", l.Ref(), failed.err)
	case retrySuspect:
		e, attempts := events[d.index], l.suspect.attempts
		l.Term.ReportFailure(parking.Failure{Message: e, Err: failed.err, Due: time.Now()}, attempts)
		l.w.Fail(lease.Retrying, l.w.handlerError(e, attempts, failed.err))
		if d.index < unavoidable && attempts < l.Config.Attempts && !backoff.Sleep(l.Held, backoff.Nth(attempts)) {
			return 0, l.Held.Err()
		}
	}
	return d.size, nil
}

// dependencyError reports that e needs an unavailable dependency, and returns the error that makes the worker wait.
func (l *batchLoop) dependencyError(e eventstore.RecordedEvent, failed *failedError) error {
	l.Term.ReportFailure(parking.Failure{Message: e, Kind: eventstore.Environment, Err: failed.err}, 0)
	if lease.IsOutdated(failed.err) {
		return fmt.Errorf("consumer: %s at position %s: %w", l.Ref(), e.Position, failed.err)
	}
	return blameHandler(fmt.Errorf("consumer: %s is waiting for an unavailable dependency to process %q at position %s: %w", l.Ref(), e.Type, e.Position, failed.err))
}

// blameHandler makes the handler the reported cause of err, unless err has a more specific one.
func blameHandler(err error) error {
	cause, object := report.Classify(err, report.HandlerError)
	return report.Mark(err, cause, object)
}

// applyAsBatch applies the first n events with one plan, skipping those of blocked keys.
func (l *batchLoop) applyAsBatch(batch Batch, n int) outcome {
	s := l.selectEvents(batch, n)
	o := outcome{done: s.n, ran: len(s.events), lastRan: len(s.events) - 1, waits: s.waits}
	o.to = l.progressAfter(batch, o)
	if len(s.events) == 0 {
		o.err = l.Commit(o.to, s.changes, l.skipSettings(batch))
		o.committed = o.err == nil
		return o
	}
	if s.indexes != nil {
		o.lastRan = s.indexes[o.lastRan]
	}
	began := time.Now()
	o.err = l.transact(l.work, s.events, o.to, s.changes)
	if o.committed = o.err == nil; o.committed {
		l.w.batchLimit.grow(time.Since(began), l.w.cfg.Timeout, l.Config.BatchSize)
		l.SetRecovered()
	} else if failed, ok := errors.AsType[*failedError](o.err); ok && failed.index >= 0 && s.indexes != nil {
		o.err = failed.at(s.indexes[failed.index])
	}
	return o
}

// skipSettings returns the statements for a commit that only skips events. Passing a burst takes many such commits. They
// need not be durable, because the log delivers the events again.
func (l *batchLoop) skipSettings(batch Batch) func(*pgx.Batch) {
	if !l.setsAside || !batch.More {
		return nil
	}
	return func(b *pgx.Batch) { b.Queue("SELECT set_config('synchronous_commit', 'off', true)") }
}

// selection is the part of a batch that one transaction covers.
type selection struct {
	n       int                        // number of events covered
	events  []eventstore.RecordedEvent // the events to apply
	indexes []int                      // their indexes in the batch; nil if no event was skipped
	changes *parking.Changes           // records the skipped events
	waits   bool                       // as in outcome
}

// selectEvents chooses which of the first n events of a batch to apply. While the worker recovers from an outage, it
// chooses as few as it can. It does no work per event unless a key is blocked, and copies no event unless it skips one.
func (l *batchLoop) selectEvents(batch Batch, n int) selection {
	if l.Blocked.Len()+len(l.ceiling.Parked)+len(l.ceiling.Backlogs)+len(l.bursts.leaving) == 0 && len(batch.Held) == 0 && batch.Queue == nil {
		if l.Recovering() {
			n = min(n, len(batch.smallest()))
		}
		return selection{n: n, events: batch.Events[:n]}
	}
	s := selection{changes: l.changesFor(batch)}
	blockedFrom := l.hold(s.changes, batch.Held)
	for i, e := range batch.Events[:n] {
		if l.Recovering() && len(s.events) > 0 && batch.mayEnd(i) {
			break
		}
		if s.waits = l.holdBack(s.changes, batch, i).waits; s.waits {
			break
		}
		s.n = i + 1
		if l.skip(s.changes, blockedFrom, e) {
			if s.indexes == nil {
				s.indexes, s.events = make([]int, i, n), append(make([]eventstore.RecordedEvent, 0, n), s.events...)
				for j := range s.indexes {
					s.indexes[j] = j
				}
			}
			continue
		}
		if s.indexes == nil {
			s.events = batch.Events[:i+1]
		} else {
			s.indexes, s.events = append(s.indexes, i), append(s.events, e)
		}
	}
	batch.record(s.changes, s.n)
	return s
}

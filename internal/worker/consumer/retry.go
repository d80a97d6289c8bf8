package consumer

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

const (
	// retrySlice is how long retries may keep new events waiting. At least one retry runs between two batches.
	retrySlice = 10 * time.Millisecond
	// maxScanPages limits the pages that one drain reads from a source that is not a [KeyReader].
	maxScanPages = 4
)

// retryBlocked runs the due retries, redrives and drains for up to retrySlice. It returns when to call it again, or
// zero if there is nothing to wait for. It costs nothing while no key is blocked and no redrive is running.
func (l *batchLoop) retryBlocked() (until time.Time, err error) {
	r := l.Retrier
	if !r.Active() {
		return time.Time{}, nil
	}
	slice := retrySlice
	if l.setsAside {
		slice = min(slice, l.slice())
	}
	for began := time.Now(); l.Held.Err() == nil; {
		r.LimitDelays()
		task, ok, err := r.Next(l.work)
		switch {
		case err != nil, !ok && !r.Active():
			return time.Time{}, err
		case !ok:
			return r.WakeAt(r.UntilRedrive()), nil
		case task.Item == nil && l.awaitsHandler(task.Key):
			l.Blocked.Postpone(task.Key.Key, r.Now().Add(parking.PollInterval))
		default:
			if _, err := r.Run(l.work, task, l); err != nil {
				return time.Time{}, err
			}
		}
		if time.Since(began) > slice || l.Recovering() {
			return time.Now().Add(parking.MinWait), nil
		}
	}
	return time.Time{}, l.Held.Err()
}

// awaitsHandler reports whether a retry should wait for an abandoned handler of the same event to return. It waits for
// at most the longest retry delay; after that, the hung handler counts as a failed attempt.
func (l *batchLoop) awaitsHandler(key parking.BlockedKey) bool {
	return key.State != parking.Draining && l.w.hangsAt(key.First) && l.Retrier.Now().Before(key.DueAt.Add(l.Retrier.Policy.WithDefaults().Cap))
}

// Deliver implements [parking.Deliverer].
func (l *batchLoop) Deliver(a *parking.Attempt) (*parking.Failure, error) {
	e := a.DeadLetter.Message
	var err error
	if l.w.hangsAt(e.Position) && !a.Redriven { // only an operator starts a second handler
		err = l.timeoutError(&stillRunsError{l.w.cfg.Timeout}, 1)
	} else {
		err = l.retry(a)
	}
	if err == nil {
		_, blocked := l.Blocked.Get(a.Key.Key)
		l.delivered(ProbeRetried, !blocked)
		return nil, nil
	}
	failed, ok := errors.AsType[*failedError](err)
	switch {
	case !ok:
		return nil, err
	case l.attribute(failed) == eventstore.Environment:
		return nil, l.dependencyError(e, failed)
	}
	f := l.failure(e, failed.kind, failed.err, a.Round)
	f.Topic, a.At = a.DeadLetter.Topic, f.At
	return &f, nil
}

// Drain implements [parking.Deliverer]. If an event after the first fails, it commits the events before that one.
func (l *batchLoop) Drain(key parking.BlockedKey) (*parking.Changes, *parking.Failure, error) {
	q, err := l.readQueue(key)
	if err != nil {
		return nil, nil, err
	}
	if len(q.events) > 0 && l.guardsCommits() && !slices.ContainsFunc(q.events, l.deferred) {
		return nil, nil, l.drainCommits(key, q)
	}
	n := l.drainSize(key.Key, q.events[:l.limitSize(len(q.events))])
	var failed *failedError
	if n > 0 {
		failed = l.culprits[q.events[0].Position]
	}
	for failed == nil {
		err := l.applyQueued(key, q, n)
		if n > 1 && isOutOfMemory(err) {
			l.w.batchLimit.shrinkForMemory(n)
			n /= 2
			continue
		}
		f, ok := errors.AsType[*failedError](err)
		if !ok {
			return nil, nil, err
		}
		switch d := l.afterDrainFailure(key.Key, q.events[:n], f); d.action {
		case awaitDependency:
			return nil, nil, l.dependencyError(q.events[0], f)
		case makeDeadLetter:
			failed = f
		default:
			n = d.size
		}
	}
	e, c := q.events[0], l.Blocked.Change()
	l.noteDrainStopped(key.Key, e.Position, failed)
	if l.holdsQueued {
		c.DropHeld(key.Key, e.Position)
	}
	return c, new(l.failure(e, failed.kind, failed.err, 1)), nil
}

// applyQueued applies the first n events of a page, and releases the key if they are its last.
func (l *batchLoop) applyQueued(key parking.BlockedKey, q queuePage, n int) (err error) {
	through, releases := q.through, q.last && n == len(q.events)
	if n < len(q.events) {
		through = q.events[n-1].Position
	}
	if n == 0 && !releases && through.Before(key.First) { // no progress
		if l.holdsQueued { // the next message has only a placeholder
			l.Blocked.Suspend(key.Key)
		} else {
			l.Blocked.Postpone(key.Key, l.Retrier.Now().Add(backoff.DefaultMin))
		}
		return nil
	}
	c := l.Blocked.Change()
	c.Advance(key.Key, through, n)
	if releases {
		c.Release(key.Key)
	}
	if l.holdsQueued {
		c.DropHeld(key.Key, through)
	}
	if n == 0 {
		err = l.CommitChanges(c)
	} else {
		began := time.Now()
		err = l.transact(l.work, q.events[:n], l.Applied(), c)
		if l.sharesDrains() {
			l.backlogs.drains.observe(n, time.Since(began))
		}
	}
	if err == nil {
		l.delivered(ProbeDrained, releases)
	}
	return err
}

// sharesDrains reports whether the queue of a key is applied in slices, because other tenants may be waiting.
func (l *batchLoop) sharesDrains() bool {
	return l.setsAside && time.Since(l.backlogs.neighbourAt) < neighboursFor
}

// delivered is called after a successful retry or drain is committed.
func (l *batchLoop) delivered(probe string, released bool) {
	l.SetRecovered()
	l.SetApplied(l.Applied()) // waiters may have been waiting for the key
	l.Config.Probe(probe)
	if released {
		l.Config.Probe(ProbeReleased)
	}
}

// CommitChanges implements [parking.Deliverer].
func (t *term) CommitChanges(c *parking.Changes) error { return t.Commit(t.Applied(), c, nil) }

// ReportFailure implements [parking.Deliverer].
func (l *batchLoop) ReportFailure(f parking.Failure, attempt int) {
	l.SetRecovered()
	l.Term.ReportFailure(f, attempt)
	if attempt == 1 {
		l.Config.Probe(ProbeParked)
	} else {
		l.Config.Probe(ProbeRetried)
	}
}

// queuePage is a page of a blocked key's queue.
type queuePage struct {
	events  []eventstore.RecordedEvent
	through eventstore.Position // the page is complete up to this position
	last    bool                // the queue has no more events
}

// passed returns the position up to which the worker has applied or queued the events of a key. That is the committed
// checkpoint, unless the key's tenant has a backlog, which is then returned too.
func (l *batchLoop) passed(key parking.BlockedKey) (eventstore.Position, parking.BlockedKey) {
	end := l.Applied().At(key.Partition)
	if b, behind := l.Blocked.Change().BacklogOf(tenancy.OfKey(key.PartitionKey), key.Partition); behind && !b.First.After(end) {
		return before(b.First), b
	}
	return end, parking.BlockedKey{}
}

// readQueue reads the next page of a key's queue, without the discarded events.
func (l *batchLoop) readQueue(key parking.BlockedKey) (queuePage, error) {
	q, err := l.readSkipped(key)
	q.events = l.leftOut.Without(q.events)
	return q, err
}

// readSkipped reads the next page of the events that were skipped for a key.
func (l *batchLoop) readSkipped(key parking.BlockedKey) (queuePage, error) {
	limit := l.Config.BatchSize
	if l.Recovering() {
		limit = 1
	} else if _, byKey := l.w.source.(KeyReader); byKey && l.sharesDrains() {
		limit = l.backlogs.drains.next(l.slice(), 1)
	}
	q := queuePage{through: eventstore.PositionAt(key.First.Ordinal() - 1)}
	if l.holdsQueued {
		return l.readHeld(q, key.Key, limit)
	}
	end, _ := l.passed(key)
	if q.last = !q.through.Before(end); q.last {
		return q, nil
	}
	if r, ok := l.w.source.(KeyReader); ok {
		page, err := r.ReadSequence(l.work, key.Partition, key.PartitionKey, q.through, end, withByteLimit(l.filter), limit)
		if err != nil {
			return q, l.sourceError(err)
		}
		q.events = page.Events
		q.extend(page.Through, end)
		return q, nil
	}
	for range maxScanPages {
		after := q.through
		page, err := l.w.source.ReadPage(l.work, after, withByteLimit(l.filter), limit)
		if err != nil {
			return q, l.sourceError(err)
		}
		for _, e := range page.Events {
			if e.PartitionKey == key.PartitionKey && !e.Position.After(end) {
				q.events = append(q.events, e)
			}
		}
		if q.extend(page.Through, end); q.last || pagesize.Full(q.events, limit) || !q.through.After(after) {
			break
		}
	}
	return q, nil
}

// extend records that the page is complete up to through. The queue ends at end.
func (q *queuePage) extend(through, end eventstore.Position) {
	if through.After(q.through) {
		q.through = through
	}
	if !q.through.Before(end) {
		q.through, q.last = end, true
	}
}

// readHeld fills an empty page with a key's held messages, up to the first placeholder.
func (l *batchLoop) readHeld(q queuePage, key parking.Key, limit int) (queuePage, error) {
	rows, err := parking.ReadHeld(l.work, l.Pool.Work, l.Blocked.Owner(), key, limit)
	if err != nil {
		return q, cmp.Or(context.Cause(l.work), err)
	}
	for _, h := range rows {
		if !h.Present {
			return q, nil
		}
		q.events, q.through = append(q.events, h.Message), h.Message.Position
	}
	q.last = !pagesize.Full(q.events, limit)
	return q, nil
}

package consumer

import (
	"errors"
	"math"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// This file applies the commits that hold.go has held back. They run as batches, which find the event at fault without
// applying the others.

// trial marks a [Batch] as the retry of a dead letter, together with the rest of its commit.
type trial struct {
	*parking.Attempt
	failed *failedError // set with errFailsAgain
}

var errFailsAgain = errors.New("consumer: the dead letter of a commit has failed again")

// changesFor returns the changes with which a transaction for a batch begins.
func (l *batchLoop) changesFor(batch Batch) *parking.Changes {
	if batch.trial == nil {
		return l.Blocked.Change()
	}
	c := batch.trial.Requeue()
	if !l.inQueue { // the commit has yet to be passed, so the key has no queue
		c.Release(batch.trial.Key.Key)
	}
	return c
}

// retry applies a dead letter, and with it the events that must not be seen apart from it.
func (l *batchLoop) retry(a *parking.Attempt) error {
	work := l.work
	defer func() { l.work = work }()
	l.work = markInside(work, l.w.spec.Ref, a.DeadLetter.Attempts+1)

	e := a.DeadLetter.Message
	passed, backlog := l.passed(a.Key)
	ahead := e.Position.After(passed)
	single := !l.w.spec.WholeAppends || l.holdsQueued || !ahead && a.Key.First == e.Position
	var batch Batch
	var err error
	switch {
	case !l.guardsCommits() || l.deferred(e) || single && a.Releases:
	case ahead:
		batch, err = l.readAhead(passed, backlog, e.Position)
	default:
		batch, err = l.readQueuedCommit(a.Key, e.Position)
	}
	found := slices.ContainsFunc(batch.Events, func(o eventstore.RecordedEvent) bool { return o.Position == e.Position })
	switch {
	case err != nil:
		return err
	case single && (!found || len(batch.Events) == 1):
		return l.transact(l.work, []eventstore.RecordedEvent{e}, l.Applied(), a.Success)
	case !found: // the policy or the source has changed, so the events are applied like any others
		c := a.Requeue()
		a.Close(c, false)
		return l.CommitChanges(c)
	}
	batch.trial = &trial{Attempt: a}
	if err = l.applyHeld(batch); errors.Is(err, errFailsAgain) {
		return batch.trial.failed
	}
	return err
}

// readAhead reads the events after a position, up to the end of the commit that has the dead letter at. If behind is not
// zero, it reads only the events of that.
func (l *batchLoop) readAhead(after eventstore.Position, behind parking.BlockedKey, at eventstore.Position) (Batch, error) {
	b := &backlog{through: after}
	extent, _, err := l.extentAt(&b.outline, after.Ordinal()+1, at.Ordinal())
	if err != nil {
		return Batch{}, err
	}
	end := max(extent.Last, at.Ordinal())
	if behind.Tenant != "" {
		err = l.readBacklogWhile(behind, b, func() bool { return b.through.Ordinal() < end })
		if n := countThrough(b.events, end); n < len(b.events) {
			b.events, b.through = b.events[:n], before(b.events[n].Position)
		}
		return Batch{Events: b.events, backlog: &backlogSlice{behind, b.through}, outline: &b.outline}, err
	}
	if len(l.ceiling.Applied) > 0 {
		end = min(end, slices.Min(l.ceiling.Applied))
	}
	unapplied := func(e *eventstore.RecordedEvent) bool { return e.Position.After(l.Applied().At(e.Partition)) }
	err = l.readWhile(b, eventstore.PositionAt(end), unapplied, func() bool { return true })
	return Batch{Events: b.events, Floor: b.through, outline: &b.outline}, err
}

// readQueuedCommit reads the queue of a key up to the end of the commit that has the dead letter at.
func (l *batchLoop) readQueuedCommit(key parking.BlockedKey, at eventstore.Position) (Batch, error) {
	q := queuePage{through: before(key.First)}
	batch, err := l.completeQueue(key, q, func(b Batch) int { return countThrough(b.Events, b.outline.Around(at.Ordinal()).Last) })
	if slices.ContainsFunc(batch.Events, l.deferred) {
		return Batch{}, err
	}
	return batch, err
}

// drainCommits applies the commits in a page of a key's queue, up to one that fails.
func (l *batchLoop) drainCommits(key parking.BlockedKey, q queuePage) error {
	n := l.limitSize(len(q.events))
	batch, err := l.completeQueue(key, q, func(b Batch) int { return b.fit(n) })
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(batch.Events, l.deferred); i >= 0 { // it is not in q
		batch.Events, batch.backlog.through = batch.Events[:i], before(batch.Events[i].Position)
	}
	began := time.Now()
	if err := l.applyHeld(batch); err != nil {
		return err
	}
	if l.sharesDrains() {
		l.backlogs.drains.observe(len(batch.Events), time.Since(began))
	}
	_, blocked := l.Blocked.Get(key.Key)
	l.delivered(ProbeDrained, !blocked)
	return nil
}

// completeQueue returns the first events of a key's queue, which begins with q. size says how many. It reads at least twice
// as many, which shows where their commits end.
func (l *batchLoop) completeQueue(key parking.BlockedKey, q queuePage, size func(Batch) int) (Batch, error) {
	for {
		ended := q.last
		if !ended {
			rest := key
			rest.First = eventstore.PositionAt(q.through.Ordinal() + 1)
			next, err := l.readQueue(rest)
			if err != nil {
				return Batch{}, err
			}
			ended = next.last || !next.through.After(q.through) // a bounded source can end before the queue
			q = queuePage{slices.Concat(q.events, next.events), next.through, next.last}
		}
		positions := make([]int64, len(q.events))
		for i := range q.events {
			positions[i] = q.events[i].Position.Ordinal()
		}
		read, err := l.eventLog().OutlineOf(l.work, positions)
		if err != nil {
			return Batch{}, l.sourceError(err)
		}
		batch := Batch{Events: q.events, backlog: &backlogSlice{key, q.through}, outline: &outline{Outline: read, last: math.MaxInt64}}
		batch.backlog.Last = eventstore.PositionAt(math.MaxInt64)
		if q.last {
			batch.backlog.Last = q.through // the key is released there
		}
		n := size(batch)
		if n < len(q.events) {
			batch.Events, batch.backlog.through = q.events[:n], before(q.events[n].Position)
		}
		if ended || n > 0 && 2*n <= len(q.events) {
			return batch, nil
		}
	}
}

// applyHeld applies a batch that does not come from the feed.
func (l *batchLoop) applyHeld(batch Batch) error {
	l.bursts.tenants, l.bursts.leaving = nil, nil
	if batch.backlog == nil {
		l.close() // it would deliver the events again
		l.reached = l.Applied()
		return l.apply(batch)
	}
	key := batch.backlog.BlockedKey
	l.swapIsolators()
	defer l.swapIsolators()
	if key.Tenant == "" {
		l.inQueue = true
		defer func() { l.inQueue = false }()
		return l.apply(batch)
	}
	b := l.backlogOf(key)
	b.events = nil
	defer l.noteSlice(key, b)
	return l.apply(batch)
}

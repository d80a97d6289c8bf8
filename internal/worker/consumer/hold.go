package consumer

import (
	"errors"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// This file implements KeepWhole. Before a transaction applies an extent, it looks for the keys that cannot go on there,
// because they are blocked or one of their events has failed. A key that has its commits to itself queues them. Any other
// key holds up the extent for its tenant, or for the whole worker. resume.go applies what was held back.

// guardsCommits reports whether the worker keeps commits whole even at a failure.
func (l *batchLoop) guardsCommits() bool { return l.onFailure == KeepWhole && l.keepsWhole() }

// meetsBlockedKey reports whether [batchLoop.holdBack] needs the outline of a batch although nothing has failed in it.
func (l *batchLoop) meetsBlockedKey(batch Batch) bool {
	c := l.Blocked.Change()
	return l.Blocked.Len() > 0 && l.guardsCommits() && slices.ContainsFunc(batch.Events, func(e eventstore.RecordedEvent) bool { return l.isBlocked(c, &e) })
}

// verdict is the result of [batchLoop.holdBack].
type verdict struct {
	screened bool              // an event of the extent that fails must undo the others
	waits    bool              // the transaction ends before the extent, and so does the batch
	failures []parking.Failure // the new dead letters
	err      error             // as waits, but the worker has to handle it
}

// holdBack records in c what follows from the failed events and blocked keys of the extent that begins at index i, if one
// does. Unless the extent waits, [batchLoop.skip] then leaves out only whole commits.
func (l *batchLoop) holdBack(c *parking.Changes, batch Batch, i int) (v verdict) {
	if batch.outline == nil || l.onFailure != KeepWhole || !batch.mayEnd(i) {
		return v
	}
	extent := batch.after(i).smallest()
	if v.screened = len(extent) > 1 || batch.trial != nil || l.inQueue; !v.screened {
		return v
	}
	var alone []parking.Failure
	var seen []string
	for j := range extent {
		e := &extent[j]
		key, blocked, failed := parking.Key{PartitionKey: e.PartitionKey}, l.isBlocked(c, e), l.culprits[e.Position]
		if !blocked && (failed == nil || !l.usesSavepoints()) || l.joinsBacklog(c, e) || l.deferred(*e) || slices.Contains(seen, e.PartitionKey) {
			continue
		}
		seen = append(seen, e.PartitionKey)
		var f parking.Failure
		if !blocked {
			f = l.failure(*e, failed.kind, failed.err, 1)
			f.From = extent[slices.IndexFunc(extent, func(o eventstore.RecordedEvent) bool { return o.PartitionKey == e.PartitionKey })].Position
		}
		switch {
		case !blocked && batch.trial != nil && batch.trial.DeadLetter.Message.Position == e.Position:
			delete(l.culprits, e.Position)
			batch.trial.failed = failed
			return verdict{err: errFailsAgain}
		case l.inQueue:
			c.Advance(key, eventstore.Position{}, 1)
			v.park(c, f)
			v.waits = true
			return v
		case !blocked && errors.Is(failed.err, parking.ErrCarried): // the key is blocked exactly as in the source
		case l.isAlone(batch.outline, extent, e):
			if !blocked {
				alone = append(alone, f)
			}
		case blocked && l.isArriving(*e):
		default:
			if !blocked {
				v.park(c, f)
			}
			c.HoldUp(key, batch.startOf(i))
			if l.backlogs.draining || !l.setAside(c, firstOfTenant(extent, e), l.First, l.Last) {
				v.waits = true
				return v
			}
		}
	}
	for _, f := range alone { // last, because a key is not blocked at a commit before which the worker waits
		if l.joinsBacklog(c, &f.Message) {
			continue
		}
		if aside, err := l.makeRoom(c, f, firstOfTenant(extent, &f.Message)); err != nil {
			l.Term.ReportFailure(f, 1)
			v.err = err
			return v
		} else if !aside {
			v.park(c, f)
		}
	}
	return v
}

func (v *verdict) park(c *parking.Changes, f parking.Failure) {
	c.Park(f)
	v.failures = append(v.failures, f)
}

// joinsBacklog reports whether e belongs to a backlog that is not being applied.
func (l *batchLoop) joinsBacklog(c *parking.Changes, e *eventstore.RecordedEvent) bool {
	b, behind := c.BacklogOf(tenancy.Of(&e.EventData), e.Partition)
	return behind && !l.backlogs.draining && !e.Position.Before(b.First)
}

// isArriving reports whether e waits at its key in the store from which its tenant is being moved.
func (l *batchLoop) isArriving(e eventstore.RecordedEvent) bool {
	carried, _ := l.readCarried([]eventstore.RecordedEvent{e}) // waiting is safe after an error
	return carried[parking.RefOf(&e)].Held
}

func firstOfTenant(events []eventstore.RecordedEvent, of *eventstore.RecordedEvent) *eventstore.RecordedEvent {
	tenant := tenancy.Of(&of.EventData)
	return &events[slices.IndexFunc(events, func(e eventstore.RecordedEvent) bool { return tenancy.Of(&e.EventData) == tenant })]
}

// isAlone reports whether the key of e shares no commit of an extent with another key of its tenant. The events of an append
// have one time. Nothing tells which appends belong to a caller's transaction, so all within its range count.
func (l *batchLoop) isAlone(o *outline, extent []eventstore.RecordedEvent, e *eventstore.RecordedEvent) bool {
	times := map[int64]bool{}
	joined := false
	for i := range extent {
		if own := &extent[i]; own.PartitionKey == e.PartitionKey {
			times[own.RecordedAt.UnixMicro()] = true
			_, inCommit := o.Joined.Around(own.Position.Ordinal())
			joined = joined || inCommit
		}
	}
	return !slices.ContainsFunc(extent, func(other eventstore.RecordedEvent) bool {
		return other.PartitionKey != e.PartitionKey && (joined || times[other.RecordedAt.UnixMicro()]) &&
			(!l.mayLag() || tenancy.Of(&other.EventData) == tenancy.Of(&e.EventData))
	})
}

// startOf returns the first position of the extent that has the event at index i.
func (b Batch) startOf(i int) eventstore.Position {
	return eventstore.PositionAt(b.outline.Around(b.Events[i].Position.Ordinal()).First)
}

// progressAfter returns the progress that a transaction leads to. A worker that waits stops just before the commit, so that
// the tokens of all earlier commits are reached.
func (l *batchLoop) progressAfter(batch Batch, o outcome) Progress {
	if o.waits && batch.ofLog() {
		return l.reached.Raise(l.Partitions, before(batch.startOf(o.done)), nil)
	}
	return batch.progressAfter(l.reached, l.Partitions, o.done)
}

// checkSkips ends a [Bulk] before a commit of which it would skip only a part. The batch begins after from.
func (l *batchLoop) checkSkips(c *parking.Changes, batch Batch, from int64) error {
	if c == nil || !l.guardsCommits() {
		return nil
	}
	o := &l.appends.outline
	for i := range batch.Events {
		e := &batch.Events[i]
		if !l.isBlocked(c, e) {
			continue
		}
		at := e.Position.Ordinal()
		if err := l.readOutline(o, max(at-eventlog.MaxExtent+1, 1), at); err != nil {
			return l.failAfter(from, err)
		}
		x := o.Around(at)
		extent := batch.Events[countThrough(batch.Events, x.First-1):countThrough(batch.Events, x.Last)]
		if x.First <= from || x.Last > batch.Floor.Ordinal() || !l.isAlone(o, extent, e) {
			return l.failAfter(x.First-1, errSplitsAppend)
		}
	}
	return nil
}

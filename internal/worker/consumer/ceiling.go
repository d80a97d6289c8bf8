package consumer

import (
	"context"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/worker/lease"
)

// readCeiling refreshes the term's copy of Rebuild.Ceiling.
func (t *term) readCeiling() (err error) {
	if t.w.spec.Rebuild.Ceiling != nil {
		t.ceiling, err = t.w.spec.Rebuild.Ceiling(t.Held)
	}
	return err
}

// deferred reports whether Rebuild.Ceiling lists the key of e as blocked at or before e, or has e in a backlog.
func (t *term) deferred(e eventstore.RecordedEvent) bool {
	first, blocked := t.ceiling.Parked[e.PartitionKey]
	return blocked && e.Position.Ordinal() >= first || t.waitsInCeiling(e)
}

// waitsInCeiling reports whether a backlog of Rebuild.Ceiling has e.
func (t *term) waitsInCeiling(e eventstore.RecordedEvent) bool {
	_, waits := t.ceiling.BacklogWith(tenancy.Of(&e.EventData), &e)
	return waits
}

// ceilingFeed reads the log in passes. Each pass brings every partition of the segment to its ceiling and no further.
type ceilingFeed struct {
	t       *term
	reached Progress // delivered so far
	pass    *LogFeed // nil between passes
	delay   backoff.Exponential
	refresh time.Time // when to read the ceiling again
}

// limits returns the ceilings of the segment's partitions.
func (f *ceilingFeed) limits() []int64 {
	return f.t.ceiling.Applied[f.t.First : f.t.Last+1]
}

// begin starts a pass if a partition is below its ceiling.
func (f *ceilingFeed) begin() bool {
	end := slices.Max(f.limits())
	from := end
	for i, limit := range f.limits() {
		if at := f.reached.At(f.t.First + i).Ordinal(); at < limit {
			from = min(from, at)
		}
	}
	if from == end {
		return false
	}
	f.delay.Reset()
	f.pass = FollowLog(f.t.Held, UpTo(f.t.w.source, eventstore.PositionAt(end)), f.t.follower(lease.ProgressAt(eventstore.PositionAt(from))))
	return true
}

// Next implements [Feed].
func (f *ceilingFeed) Next(ctx context.Context, until time.Time) (Batch, error) {
	if f.pass == nil && !f.begin() {
		if !backoff.Sleep(ctx, time.Until(backoff.Earliest(f.refresh, until))) || time.Now().Before(f.refresh) {
			return Batch{}, ctx.Err()
		}
		f.refresh = time.Now().Add(f.delay.Next())
		return Batch{}, f.t.readCeiling()
	}
	batch, err := f.pass.Next(ctx, until)
	if err != nil {
		return Batch{}, err
	}
	batch.Events = slices.DeleteFunc(batch.Events, func(e eventstore.RecordedEvent) bool {
		return !e.Position.After(f.reached.At(e.Partition)) || e.Position.Ordinal() > f.t.ceiling.Applied[e.Partition]
	})
	through := batch.Floor.Ordinal()
	batch.Floor = eventstore.PositionAt(min(through, slices.Min(f.limits())))
	for i, limit := range f.limits() {
		if at := eventstore.PositionAt(min(through, limit)); at.After(batch.Floor) {
			batch.Marks = append(batch.Marks, eventstore.Mark{Partition: f.t.First + i, Position: at})
		}
	}
	f.reached = f.reached.Raise(f.t.Partitions, batch.Floor, batch.Marks)
	if through >= slices.Max(f.limits()) {
		f.Close()
	}
	return batch, nil
}

// Close implements [Feed].
func (f *ceilingFeed) Close() {
	if f.pass != nil {
		f.pass.Close()
		f.pass = nil
	}
}

package consumer

import (
	"context"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/logscan"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// This file implements Rebuild.Scan. While a Bulk is being filled, a LogFeed takes its pages from the scan. If their events
// lack the parts that nobody needs, they go nowhere else.

// BlockBulk is a [Bulk] that can fold the events of a scan where they are.
type BlockBulk interface {
	// Needs returns the parts of events that Add and AddPart read.
	Needs() eventlog.Needs
	// AddPart is Add for events that other consumers may have too.
	AddPart(ctx context.Context, db pgsql.DB, part logscan.Part) (full bool, err error)
}

// ride is the part of a [LogFeed] in a scan. The rider stays from one Bulk to the next, so that the others wait for it.
type ride struct {
	riding bool // the feed may return parts
	whole  bool // it returns their events instead, with all columns
	rider  *logscan.Rider
	needs  eventlog.Needs
	size   int          // of a batch
	rest   logscan.Part // what the last batch has left of its part
}

// startRide lets the feed return parts for f. Unless they have whole events, that ends when the result is called.
func (l *batchLoop) startRide(f *filling) (stop func()) {
	feed, ok := l.feed.(*LogFeed)
	var scan *logscan.Scan
	if ok && l.w.spec.Rebuild.Scan != nil && feed.applied.Uniform() {
		scan = l.w.spec.Rebuild.Scan()
	}
	if scan == nil {
		l.leaveScan()
		return func() {}
	}
	bulk, foldsParts := f.Bulk.(BlockBulk)
	whole, needs := !foldsParts || l.w.spec.Segments > 1, eventlog.NeedsAll
	if !whole {
		needs = bulk.Needs()
	}
	if len(l.leftOut) > 0 {
		needs |= eventlog.NeedsID | eventlog.NeedsVersion
	}
	if f.skipped != nil {
		needs |= eventlog.NeedsPartition | eventlog.NeedsTime
	}
	r := &feed.ride
	if r.rider == nil || r.needs != needs {
		r.leave()
		*r = ride{rider: scan.Join(feed.read.Ordinal(), feed.filter.Types, needs), needs: needs, whole: whole, size: scan.Batch}
	}
	r.riding = true
	return func() {
		if !whole {
			r.riding, r.rest = false, logscan.Part{}
		}
	}
}

// leaveScan ends the ride. The feed ignores a part that it is still reading.
func (l *batchLoop) leaveScan() {
	if feed, ok := l.feed.(*LogFeed); ok {
		feed.ride.leave()
	}
}

func (r *ride) leave() {
	if r.rider != nil {
		r.rider.Leave()
	}
	*r = ride{}
}

// nextOfPart returns the first batch of a part, and keeps the rest.
func (f *LogFeed) nextOfPart(part logscan.Part) (_ Batch, err error) {
	if f.ride.rest = (logscan.Part{}); len(part.Indexes) > f.ride.size {
		part, f.ride.rest = part.Cut(f.ride.size)
	}
	f.read = eventstore.PositionAt(part.Through)
	batch := Batch{Floor: f.read, More: true, part: part}
	if f.ride.whole {
		return batch.withEvents()
	}
	return batch, nil
}

// withEvents moves the events of b out of its part.
func (b Batch) withEvents() (_ Batch, err error) {
	b.Events, err = b.part.Block.Events(b.part.Indexes)
	b.part = logscan.Part{}
	return b, err
}

// nextFor is [batchLoop.next] during a ride. It leaves the events in their part if f can fold all of them there.
func (l *batchLoop) nextFor(f *filling) (batch Batch, err error) {
	if batch, err = l.feed.Next(l.feedCtx, time.Now()); err != nil || len(batch.part.Indexes) == 0 {
		return l.own(batch), err
	}
	var e eventstore.RecordedEvent
	isLeftOut := func(i int32) bool {
		batch.part.Block.Place(int(i), &e)
		return batch.part.Block.Details(int(i), &e) != nil || l.leftOut.Has(&e) || f.skipped != nil && f.skipped.IsBlocked(parking.Key{PartitionKey: e.PartitionKey})
	}
	if (len(l.leftOut) > 0 || f.skipped != nil) && slices.ContainsFunc(batch.part.Indexes, isLeftOut) {
		batch, err = batch.withEvents()
	}
	return l.own(batch), err
}

// callOf returns the call that adds a batch to a [Bulk], and its work.
func (l *batchLoop) callOf(batch Batch, bulk Bulk) (call, func(context.Context) (full bool, err error)) {
	if len(batch.part.Indexes) == 0 {
		return l.w.callOf(batch.Events), func(ctx context.Context) (bool, error) { return bulk.Add(ctx, l.Pool.Work, batch.Events) }
	}
	var first eventstore.RecordedEvent
	batch.part.Block.Place(int(batch.part.Indexes[0]), &first)
	return call{l.w, first.Type, first.Position, len(batch.part.Indexes)}, func(ctx context.Context) (bool, error) {
		return bulk.(BlockBulk).AddPart(ctx, l.Pool.Work, batch.part)
	}
}

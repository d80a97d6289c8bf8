package consumer

import (
	"bytes"
	"context"
	"maps"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/logscan"
)

// This file implements Rebuild.Scan. While its pages are full, a LogFeed takes them from the scan. Only a SharingBulk gets
// those events as they are. All other code gets copies.

// SharingBulk is a [Bulk] that can fold events which other consumers have too.
type SharingBulk interface {
	// AddShared is Add for events that must not be changed, nor passed to code that could change their payloads or headers.
	// Most of them are in page.
	AddShared(ctx context.Context, db pgsql.DB, events []eventstore.RecordedEvent, page *logscan.Page) (full bool, err error)
}

// ride is the part of a [LogFeed] in a scan. Only the feed's running read uses it.
type ride struct {
	// ctx ends with the feed. It lacks the mark of package logtail, because the reads are not for this consumer alone.
	ctx   context.Context
	scan  func() *logscan.Scan // nil if the feed never joins one
	rider *logscan.Rider
}

// allowScan lets a new feed join the scan of Rebuild.Scan. A throttled worker stays out, because it would read the events
// of others beyond its limit.
func (t *term) allowScan(ctx context.Context, f *LogFeed) {
	scan := t.w.spec.Rebuild.Scan
	if scan == nil || !f.applied.Uniform() {
		return
	}
	ctx, stop := context.WithCancel(ctx)
	context.AfterFunc(f.ctx, stop)
	f.ride = ride{ctx: ctx, scan: func() *logscan.Scan {
		if t.w.rate() > 0 {
			return nil
		}
		return scan()
	}}
}

// readAhead reads the page that follows another. dense says whether the read of that one was full.
func (f *LogFeed) readAhead(after eventstore.Position, dense bool) pageResult {
	r := &f.ride
	var scan *logscan.Scan
	if dense && r.scan != nil {
		scan = r.scan()
	}
	if scan == nil {
		r.leave()
		return f.readPage(f.ctx, after)
	}
	if r.rider == nil {
		r.rider = scan.Join(f.source, after, f.filter.Types)
	}
	part, err := r.rider.Next(r.ctx, f.limit)
	if err != nil {
		r.leave()
	}
	return pageResult{page: part.Page, err: err, dense: !part.Last, scanned: true, shared: part.Shared}
}

func (r *ride) leave() {
	if r.rider != nil {
		r.rider.Leave()
		r.rider = nil
	}
}

// unshared returns b with events of its own.
func (b Batch) unshared() Batch {
	if b.shared == nil {
		return b
	}
	b.Events = slices.Clone(b.Events)
	b.shared = nil
	for i := range b.Events {
		e := &b.Events[i]
		e.Data = bytes.Clone(e.Data)
		e.Metadata.Headers = maps.Clone(e.Metadata.Headers)
	}
	return b
}

// addTo adds the events of b to a [Bulk].
func (b Batch) addTo(ctx context.Context, db pgsql.DB, bulk Bulk) (full bool, err error) {
	if sharing, ok := bulk.(SharingBulk); ok && b.shared != nil {
		return sharing.AddShared(ctx, db, b.Events, b.shared)
	}
	return bulk.Add(ctx, db, b.unshared().Events)
}

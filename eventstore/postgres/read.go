package postgres

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"math"
	"sync"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres/internal/streamread"
	"github.com/daybook-go/daybook/internal/ctxvalue/prefetch"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/snapshot"
)

// ReadStream reads one stream; see [eventstore.StreamReader]. It fetches pages of up to 1,000 events or 4 MiB, and
// keeps no transaction open between them. The pages are consistent because a stream only grows.
func (s *Store) ReadStream(ctx context.Context, stream eventstore.StreamID, r eventstore.Range) iter.Seq2[eventstore.RecordedEvent, error] {
	fetched, err := prefetch.Take(ctx, s, prefetch.Read{Stream: stream, Range: r}, (*Store).readMany)
	if err != nil {
		return func(yield func(eventstore.RecordedEvent, error) bool) { yield(eventstore.RecordedEvent{}, err) }
	}
	if fetched.Events != nil {
		return fetched.Events
	}
	return s.readStream(ctx, s.pool, stream, r)
}

// ReadStream reads one stream in the transaction, including its uncommitted appends.
func (t *TxStore) ReadStream(ctx context.Context, stream eventstore.StreamID, r eventstore.Range) iter.Seq2[eventstore.RecordedEvent, error] {
	if err := t.abortCause(); err != nil {
		return func(yield func(eventstore.RecordedEvent, error) bool) { yield(eventstore.RecordedEvent{}, err) }
	}
	return t.store.readStream(ctx, t.tx, stream, r)
}

func (s *Store) readStream(ctx context.Context, q pgsql.DB, stream eventstore.StreamID, r eventstore.Range) iter.Seq2[eventstore.RecordedEvent, error] {
	return func(yield func(eventstore.RecordedEvent, error) bool) {
		if err := cmp.Or(stream.Validate(), r.Validate()); err != nil {
			yield(eventstore.RecordedEvent{}, err)
			return
		}
		s.yieldEvents(ctx, q, stream, s.ranges.layout.Load().Open(stream, r), yield)
	}
}

// pageBuffers are reused between reads, which yield copies of the events.
var pageBuffers = sync.Pool{New: func() any { return new([]eventstore.RecordedEvent) }}

// yieldEvents yields the cursor's page and the events after it. It holds no connection while it yields.
func (s *Store) yieldEvents(ctx context.Context, q pgsql.DB, stream eventstore.StreamID, c streamread.Cursor, yield func(eventstore.RecordedEvent, error) bool) {
	buffer := pageBuffers.Get().(*[]eventstore.RecordedEvent)
	c.Page = append(*buffer, c.Page...)
	defer func() {
		clear(c.Page)
		*buffer = c.Page[:0]
		pageBuffers.Put(buffer)
	}()
	for {
		for i := range c.Page {
			if !yield(c.Page[i], nil) {
				return
			}
		}
		if c.Done() {
			return
		}
		err := c.Next(ctx, q)
		if q == s.pool && s.resetOnStalePlan(err) {
			err = c.Next(ctx, q)
		}
		if err != nil {
			yield(eventstore.RecordedEvent{}, fmt.Errorf("postgres: read stream %q: %w", stream, markOutage(err)))
			return
		}
	}
}

// readMany fetches the first page of each read in one round trip. On a log of many table partitions it fetches only the
// snapshots. It returns no results after a failure that single reads recover from.
func (s *Store) readMany(ctx context.Context, reads []prefetch.Read) ([]prefetch.Result, error) {
	snapshots, results := s.Snapshots(), make([]prefetch.Result, len(reads))
	b := snapshots.batch()
	settings := b.Len()
	for i, read := range reads {
		result := &results[i]
		if read.Fingerprint != "" {
			result.Snapshot = snapshot.Snapshot{Stream: read.Stream, Fingerprint: read.Fingerprint}
			result.Events = snapshots.queueLoad(ctx, b, &result.Snapshot, math.MaxInt64)
			continue
		}
		c := s.ranges.layout.Load().Open(read.Stream, read.Range)
		c.Queue(b)
		result.Events = func(yield func(eventstore.RecordedEvent, error) bool) {
			s.yieldEvents(ctx, s.pool, read.Stream, c, yield)
		}
	}
	if b.Len() == settings {
		return results, nil
	}
	if err := s.pool.SendBatch(ctx, b).Close(); s.resetOnStalePlan(err) {
		return nil, nil
	} else if err != nil {
		return nil, fmt.Errorf("postgres: read %d streams: %w", len(reads), markOutage(err))
	}
	return results, nil
}

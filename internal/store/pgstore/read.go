package pgstore

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"math"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/covered"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/prefetch"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/session"
	"github.com/daybook-go/daybook/internal/store/streamread"
	"github.com/daybook-go/daybook/snapshot"
)

// ReadStream implements [postgres.Store.ReadStream].
func (s *Store) ReadStream(ctx context.Context, stream eventstore.StreamID, r eventstore.Range) iter.Seq2[eventstore.RecordedEvent, error] {
	if err := s.checkStream(ctx, stream); err != nil {
		return failedRead(err)
	}
	fetched, err := prefetch.Take(ctx, s, prefetch.Read{Stream: stream, Range: r, Period: prefetch.IsFromPeriod(ctx, s)}, (*Store).readMany)
	if err != nil {
		return failedRead(err)
	}
	if fetched.Events != nil {
		return fetched.Events
	}
	return covered.Stream(ctx, s.epoch, s.noteEvents(ctx, s.readFrom(ctx, s.source(ctx), stream, r, s)))
}

func failedRead(err error) iter.Seq2[eventstore.RecordedEvent, error] {
	return func(yield func(eventstore.RecordedEvent, error) bool) { yield(eventstore.RecordedEvent{}, err) }
}

func (s *Store) readStream(ctx context.Context, q pgsql.DB, stream eventstore.StreamID, r eventstore.Range) iter.Seq2[eventstore.RecordedEvent, error] {
	if q == s.pool {
		return s.readFrom(ctx, s.source(ctx), stream, r, nil)
	}
	return s.readFrom(ctx, streamread.Source{DB: q}, stream, r, nil)
}

// readFrom honours the marks of package prefetch that ctx has for reader, which may be nil.
func (s *Store) readFrom(ctx context.Context, src streamread.Source, stream eventstore.StreamID, r eventstore.Range, reader any) iter.Seq2[eventstore.RecordedEvent, error] {
	return func(yield func(eventstore.RecordedEvent, error) bool) {
		if err := cmp.Or(stream.Validate(), r.Validate()); err != nil {
			yield(eventstore.RecordedEvent{}, err)
			return
		}
		c := s.ranges.layout.Load().Open(stream, r, prefetch.IsForFold(ctx, reader))
		if prefetch.IsFromPeriod(ctx, reader) {
			c.SkipToPeriod()
		}
		s.yieldEvents(ctx, src, stream, c, yield)
	}
}

// newSharing returns nil if loads cannot share round trips. A hook of the application's pool expects the context of a
// single caller.
func (s *Store) newSharing(pool *pgxpool.Pool) *streamread.Sharing {
	if s.cfg.DisableGroupCommit || s.cfg.hookNeedsCaller(pool) {
		return nil
	}
	return streamread.NewSharing(int(s.cfg.MaxConns))
}

// source returns [Store.db] as a source of pages.
func (s *Store) source(ctx context.Context) streamread.Source {
	if joined.Active(ctx) {
		return streamread.Source{DB: s.db(ctx)}
	}
	src := streamread.Source{DB: s.pool, Pooled: true, Retry: s.resetOnStalePlan}
	if s.pool.held(ctx) == nil {
		src.Sharing = s.sharing
	}
	return src
}

// yieldEvents yields the cursor's page and the events after it.
func (s *Store) yieldEvents(ctx context.Context, src streamread.Source, stream eventstore.StreamID, c streamread.Cursor, yield func(eventstore.RecordedEvent, error) bool) {
	if err := s.appends.RecordLoad(session.MarkOutage(c.Each(ctx, src, yield))); err != nil {
		yield(eventstore.RecordedEvent{}, fmt.Errorf("postgres: read stream %q: %w", stream, err))
	}
}

// readMany fetches the first page of each read in one round trip. On a log of many table partitions it fetches only the
// snapshots, and the pages that continue a stream in the recent partitions. It returns no results after a failure that
// single reads recover from.
func (s *Store) readMany(ctx context.Context, reads []prefetch.Read) ([]prefetch.Result, error) {
	snapshots, results := s.Snapshots(), make([]prefetch.Result, len(reads))
	b := snapshots.readBatch(ctx)
	settings := b.Len()
	for i, read := range reads {
		result := &results[i]
		if read.Fingerprint != "" {
			result.Snapshot = snapshot.Snapshot{Stream: read.Stream, Fingerprint: read.Fingerprint}
			result.Events = snapshots.queueLoad(ctx, b, &result.Snapshot, math.MaxInt64, false, read.Period)
			continue
		}
		c := s.ranges.layout.Load().Open(read.Stream, read.Range, false)
		if read.Period {
			c.SkipToPeriod()
		}
		c.Queue(b)
		result.Events = func(yield func(eventstore.RecordedEvent, error) bool) {
			s.yieldEvents(ctx, s.source(ctx), read.Stream, c, yield)
		}
	}
	if b.Len() == settings {
		return results, nil
	}
	if err := s.db(ctx).SendBatch(ctx, b).Close(); s.canRereadStale(ctx, err) {
		return nil, nil
	} else if err != nil {
		return nil, fmt.Errorf("postgres: read %d streams: %w", len(reads), s.appends.RecordLoad(session.MarkOutage(err)))
	}
	return results, nil
}

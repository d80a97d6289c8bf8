package pgstore

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

const (
	// maxKeyStreams is the most streams with one partition key that are read one by one.
	maxKeyStreams = 64
	// minStreamScan is the lowest limit on the events that a page scans per stream.
	minStreamScan = 500
)

// ReadSequence returns the next events of one partition key in (after, upTo] that match f, in position order. The
// default key of an event is its stream ID. It returns at most limit events and ignores f.Limit. A zero upTo means the
// safe head, which is always an upper bound.
//
// A page may be empty although more events follow. Continue from its Through until Through reaches upTo. A position
// beyond the end of the log returns an [*eventstore.HistoryError].
//
// If at most 64 streams have the key, a page scans only those streams, up to max(limit, 500) events of each. Otherwise
// it scans up to 200,000 positions of the log.
func (l *Log) ReadSequence(ctx context.Context, partition int, key string, after, upTo eventstore.Position, f eventstore.Filter, limit int) (protocol.Page, error) {
	s := l.store
	from, to := after.Ordinal(), upTo.Ordinal()
	if safe := s.head.safe.Load(); to == 0 || to > safe {
		head, err := s.SafeHead(ctx)
		if err != nil {
			return protocol.Page{}, err
		}
		if end := s.head.highest.Load(); from > end {
			return protocol.Page{}, beyondEndError(from, end)
		}
		if safe = head.Ordinal(); to == 0 || to > safe {
			to = safe
		}
	}
	if from >= to {
		return protocol.Page{Through: after}, nil
	}
	r, maxBytes := keyPage{}, byteLimit(f.PageBytes)
	types, categories := pgsql.NotNull(f.Types), pgsql.NotNull(f.Categories)
	err := s.readSequence(ctx, key, s.sql.sequence, r.collect, from, to, limit, key, partition, types, categories, max(limit, minStreamScan), maxBytes)
	if err == nil && r.streams > maxKeyStreams {
		r.through = min(from+window, to)
		err = s.readSequence(ctx, key, s.sql.sequenceScan, r.collectScan, from, r.through, limit, key, partition, types, categories, maxBytes)
	}
	if err != nil {
		return protocol.Page{}, err
	}
	return s.confinePage(ctx, r.upTo(r.through, limit, maxBytes))
}

func (s *Store) readSequence(ctx context.Context, key, sql string, read func(pgx.Rows) error, after, upTo int64, args ...any) error {
	p := s.newReadPipeline()
	p.add(s.sql.sequenceSettings, nil)
	p.addRead(s.sql.requireHistory, after, upTo, s.bound(p, sql, after+1), read, append([]any{after, upTo}, args...)...)
	if err := s.run(ctx, p); err != nil {
		return fmt.Errorf("postgres: read partition key %q: %w", key, err)
	}
	return nil
}

// keyPage collects one page of ReadSequence.
type keyPage struct {
	through int64
	streams int // the number of streams with the key, capped at maxKeyStreams+1
	eventPage
}

// collect reads the result, which has one row without an event if the page is empty. A retry of the pipeline calls it
// again.
func (r *keyPage) collect(rows pgx.Rows) error {
	r.events = nil
	var d eventlog.Decoder
	for rows.Next() {
		if raw := rows.RawValues(); raw[2] == nil {
			dest := make([]any, len(raw))
			dest[0], dest[1] = &r.through, &r.streams
			if err := rows.Scan(dest...); err != nil {
				return err
			}
			continue
		}
		e, err := d.Event(rows, &r.through, &r.streams)
		if err != nil {
			return err
		}
		r.events = append(r.events, e)
	}
	r.bytes = d.Bytes
	return rows.Err()
}

func (r *keyPage) collectScan(rows pgx.Rows) (err error) {
	r.events, r.bytes, err = eventlog.Collect(rows, 0)
	return err
}

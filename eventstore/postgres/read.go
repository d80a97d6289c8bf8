package postgres

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"math"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/eventrows"
	"github.com/daybook-go/daybook/internal/pagesize"
	"github.com/daybook-go/daybook/internal/pgsql"
)

// streamPage is the number of events fetched at a time when a stream is read.
const streamPage = 1000

// ReadStream reads one stream in pages of 1,000 events or 4 MiB, each a statement of its own, so that no transaction stays open
// while the caller works; see [eventstore.StreamReader]. Pages agree because a stream only grows.
func (s *Store) ReadStream(ctx context.Context, stream eventstore.StreamID, r eventstore.Range) iter.Seq2[eventstore.RecordedEvent, error] {
	return s.readStream(ctx, s.pool, stream, r)
}

// ReadStream reads one stream as the transaction sees it, its own appends included.
func (t *TxStore) ReadStream(ctx context.Context, stream eventstore.StreamID, r eventstore.Range) iter.Seq2[eventstore.RecordedEvent, error] {
	if err := t.broken(); err != nil {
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
		from, to, left := int64(max(r.From, 1)), cmp.Or(int64(r.To), math.MaxInt64), cmp.Or(r.Limit, math.MaxInt)
		var after int64
		for {
			want := min(streamPage, left)
			page, err := s.streamPage(ctx, q, stream, from, to, want, after)
			if q == s.pool && s.renewed(err) {
				page, err = s.streamPage(ctx, q, stream, from, to, want, after)
			}
			if err != nil {
				yield(eventstore.RecordedEvent{}, fmt.Errorf("postgres: read stream %q: %w", stream, err))
				return
			}
			for _, e := range page.events {
				if !yield(e, nil) {
					return
				}
			}
			if left -= len(page.events); left == 0 || !page.full(want, pagesize.Bytes) {
				return
			}
			last := page.events[len(page.events)-1]
			from, after = int64(last.Version)+1, last.Position.Ordinal()
		}
	}
}

// streamPage reads one page. With few ranges the statement is prepared and finds the stream's lowest position by
// itself; with many, its plan would lock every range of the log, so the lowest position is read first and the statement
// is planned with its value.
func (s *Store) streamPage(ctx context.Context, q pgsql.DB, stream eventstore.StreamID, from, to int64, limit int, after int64) (eventPage, error) {
	args := []any{stream.String(), from, to, limit, after}
	if s.ranges.many() {
		if after == 0 {
			var floor int64
			if err := q.QueryRow(ctx, s.sql.floorPosition, stream.String()).Scan(&floor); err != nil {
				return eventPage{}, err
			}
			args[4] = floor
		}
		if q == s.pool {
			return s.streamPageUnnamed(ctx, limit, args)
		}
		args = append([]any{pgx.QueryExecModeDescribeExec}, args...)
	}
	rows, err := q.Query(ctx, s.sql.readStream, args...)
	if err != nil {
		return eventPage{}, err
	}
	return collectPage(rows, min(limit, 64))
}

// streamPageUnnamed gets values in binary form: as text they would depend on the role's DateStyle and bytea_output.
func (s *Store) streamPageUnnamed(ctx context.Context, limit int, args []any) (page eventPage, err error) {
	p := newPipeline()
	p.add(s.sql.readStream, func(rows pgx.Rows) (err error) {
		page, err = collectPage(rows, min(limit, 64))
		return err
	}, args...)
	err = s.run(ctx, p)
	return page, err
}

const eventColumns = eventrows.Columns

var readStreamSQL = limitBytes("version", pagesize.Bytes, `
SELECT `+eventColumns+`
  FROM {schema}.events e
 WHERE e.stream_id = $1 AND e.version BETWEEN $2 AND $3
   AND e.position > $5 AND e.position > coalesce((SELECT s.floor_position FROM {schema}.streams s WHERE s.stream_id = $1), 0)
 ORDER BY e.version LIMIT $4`)

const floorPositionSQL = `SELECT coalesce((SELECT floor_position FROM {schema}.streams WHERE stream_id = $1), 0)`

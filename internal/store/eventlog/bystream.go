package eventlog

import (
	"context"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

const (
	// statementEvents limits one statement of [ScanByStream] and [Reader.Stream], and so the rows that an early end must skip.
	statementEvents = 50_000
	// bufferEvents limits the events that ScanByStream holds in memory, together with [pagesize.Bytes].
	bufferEvents = 500
)

const byStreamSQL = `
SELECT ` + FoldColumns + `, e.stream_id FROM {schema}.events e
 WHERE (e.stream_id, e.version) > ($1::text, $2::bigint) AND e.stream_id >= $1::text AND e.stream_id < $3::text
 ORDER BY e.stream_id, e.version LIMIT $4`

// OfStreamsSQL selects the first $4 events of the streams $1 from position $2 to $3, for [Collect]. OFFSET 0 keeps the plan
// on the index of streams.
var OfStreamsSQL = pagesize.SQL(Columns, `
SELECT e.* FROM unnest($1::text[]) s, LATERAL (SELECT * FROM {schema}.events WHERE stream_id = s AND position BETWEEN $2 AND $3 OFFSET 0) e
 ORDER BY e.position LIMIT $4`, "position", pagesize.EventSize, pagesize.Bytes)

// ScanByStream passes the events of the streams in [first, end) to f, ordered by stream and version. They have only
// their stream and [FoldColumns]. f must not keep the slice. The scan uses a series of short read-only transactions,
// and fails with an [*eventstore.HistoryError] if a table partition is missing.
func ScanByStream(ctx context.Context, db pgsql.Beginner, schema, first, end string, f func([]eventstore.RecordedEvent) error) error {
	s := streamScan{stream: first, each: f}
	for more := true; more; {
		err := pgx.BeginTxFunc(ctx, db, pgsql.SnapshotTxOf(pgsql.Quote(schema, "events")), func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, "SELECT "+pgsql.IndexOrderSQL+", "+pgsql.CustomPlansSQL); err != nil {
				return err
			}
			rows, _ := tx.Query(ctx, pgsql.Expand(byStreamSQL, schema), s.stream, s.version, end, statementEvents)
			count, err := s.read(rows)
			if err != nil {
				return err
			}
			more = count == statementEvents
			return RequireHistory(ctx, tx, schema, 0, Unbounded)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// streamScan is the state of [ScanByStream]. stream and version name the last event that was read.
type streamScan struct {
	stream  string
	version int64
	each    func([]eventstore.RecordedEvent) error
}

func (s *streamScan) read(rows pgx.Rows) (count int, _ error) {
	defer rows.Close()
	var d Decoder
	events := make([]eventstore.RecordedEvent, 0, bufferEvents)
	for rows.Next() {
		events = append(events, eventstore.RecordedEvent{})
		e := &events[len(events)-1]
		if err := d.FoldEvent(rows, e); err != nil {
			return 0, err
		}
		if stream := rows.RawValues()[FoldColumnCount]; s.stream != string(stream) {
			s.stream = string(stream)
		}
		s.version = int64(e.Version)
		e.Stream.Category, e.Stream.ID, _ = strings.Cut(s.stream, "-")
		count++
		if len(events) < bufferEvents && d.Bytes < pagesize.Bytes {
			continue
		}
		if err := s.each(events); err != nil {
			return 0, err
		}
		events = events[:0]
		d.Bytes = 0
	}
	if err := rows.Err(); err != nil {
		return 0, err
	}
	return count, s.each(events)
}

package postgres

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/pg/eventrows"
	"github.com/daybook-go/daybook/internal/pg/pagesize"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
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
func (l *Log) ReadSequence(ctx context.Context, partition int, key string, after, upTo eventstore.Position, f eventstore.Filter, limit int) (eventstore.Page, error) {
	s := l.store
	if err := checkSequence(key, partition, s.partitions, limit); err != nil {
		return eventstore.Page{}, err
	}
	if err := f.Validate(); err != nil {
		return eventstore.Page{}, err
	}
	from, to := after.Ordinal(), upTo.Ordinal()
	if safe := s.head.safe.Load(); to == 0 || to > safe {
		head, err := s.SafeHead(ctx)
		if err != nil {
			return eventstore.Page{}, err
		}
		if end := s.head.highest.Load(); from > end {
			return eventstore.Page{}, beyondEndError(from, end)
		}
		if safe = head.Ordinal(); to == 0 || to > safe {
			to = safe
		}
	}
	if from >= to {
		return eventstore.Page{Through: after}, nil
	}
	r, maxBytes := keyPage{}, byteLimit(f.PageBytes)
	types, categories := pgsql.NotNull(f.Types), pgsql.NotNull(f.Categories)
	err := s.readSequence(ctx, key, s.sql.sequence, r.collect, from, to, limit, key, partition, types, categories, max(limit, minStreamScan), maxBytes)
	if err == nil && r.streams > maxKeyStreams {
		r.through = min(from+window, to)
		err = s.readSequence(ctx, key, s.sql.sequenceScan, r.collectScan, from, r.through, limit, key, partition, types, categories, maxBytes)
	}
	if err != nil {
		return eventstore.Page{}, err
	}
	return r.upTo(r.through, limit, maxBytes), nil
}

func checkSequence(key string, partition, partitions, limit int) error {
	switch {
	case key == "":
		return &eventstore.InvalidError{Field: "sequence", Reason: "is empty", Remedy: "give the partition key of an event"}
	case partition < 0 || partition >= partitions:
		return &eventstore.InvalidError{
			Field: "partition", Value: fmt.Sprint(partition), Reason: fmt.Sprintf("is not one of the store's %d", partitions), Remedy: "give the partition of the key",
		}
	case limit < 1:
		return &eventstore.InvalidError{Field: "limit", Value: fmt.Sprint(limit), Reason: "is below 1", Remedy: "ask for at least one event"}
	}
	return nil
}

func (s *Store) readSequence(ctx context.Context, key, sql string, read func(pgx.Rows) error, after, upTo int64, args ...any) error {
	p := s.newReadPipeline()
	p.add(s.sql.sequenceSettings, nil)
	p.addRead(s.sql.requireHistory, after, upTo, sql, read, append([]any{after, upTo}, args...)...)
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
	var d eventrows.Decoder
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
	r.eventPage, err = collectPage(rows, 0)
	return err
}

// A generic plan assumes that the two position bounds are close, and would scan everything between them. With
// sorting disabled, it uses the index on stream and version instead. See also outboxSettingsSQL.
const sequenceSettingsSQL = `
SELECT set_config('enable_bitmapscan', 'off', true), set_config('enable_sort', 'off', true), set_config('jit', 'off', true)`

var (
	// sequenceSQL reads the streams with key $4 one by one. Positions increase with versions, so a binary search finds
	// the first version after position $1 without reading the earlier history. It scans up to $8 events per stream. If
	// a stream reaches that limit, the page ends at the last of those events.
	sequenceSQL = `
WITH keys AS MATERIALIZED (
  SELECT x.stream_id, x.version FROM (
    SELECT s.stream_id, s.version FROM {schema}.streams s WHERE s.stream_id = $4::text AND s.partition_key = ''
    UNION ALL
    SELECT s.stream_id, s.version FROM {schema}.streams s WHERE s.partition_key = $4::text AND s.partition_key <> '') x
   LIMIT 65),
found AS MATERIALIZED (
  SELECT k.stream_id, e.position, ` + upcast.SelectsSQL("$6::text[]") + ` AS selected, ` + pagesize.EventSize + ` AS size
    FROM keys k
   CROSS JOIN LATERAL (
     WITH RECURSIVE b(lo, hi) AS (
       SELECT 0::bigint, k.version + 1
       UNION ALL
       SELECT CASE WHEN x.beyond THEN y.lo ELSE y.mid END, CASE WHEN x.beyond THEN y.mid ELSE y.hi END
         FROM (SELECT b.lo, b.hi, (b.lo + b.hi) / 2 AS mid FROM b WHERE b.hi - b.lo > 1) y
        CROSS JOIN LATERAL (SELECT EXISTS (SELECT FROM {schema}.events v
                WHERE v.stream_id = k.stream_id AND v.version = y.mid AND v.position > $1::bigint) AS beyond) x)
     SELECT min(b.hi) AS version FROM b) f
   CROSS JOIN LATERAL (
     SELECT v.position, v.type, v.headers, v.data FROM {schema}.events v
      WHERE v.stream_id = k.stream_id AND v.version >= f.version AND v.position > $1::bigint AND v.position <= $2::bigint
        AND v.partition = $5::bigint
      ORDER BY v.version LIMIT $8::bigint) e
   WHERE (SELECT count(*) FROM keys) <= 64),
cut AS MATERIALIZED (
  SELECT coalesce(min(x.last), $2::bigint) AS upto
    FROM (SELECT max(f.position) AS last FROM found f GROUP BY f.stream_id HAVING count(*) >= $8::bigint) x),
m AS MATERIALIZED (` + pagesize.SQL("e.position", `
  SELECT f.position, f.size FROM found f, cut
   WHERE f.position <= cut.upto
     AND f.selected
     AND (cardinality($7::text[]) = 0 OR split_part(f.stream_id, '-', 1) = ANY ($7::text[]))
   ORDER BY f.position LIMIT $3`, "position", "e.size", "$9::bigint") + `)
SELECT cut.upto, (SELECT count(*) FROM keys), ` + eventrows.Columns + `
  FROM cut LEFT JOIN (m CROSS JOIN LATERAL (
    SELECT v.* FROM {schema}.events v
     WHERE v.position = m.position AND v.position > $1::bigint AND v.position <= $2::bigint LIMIT 1) e) ON true
 ORDER BY e.position`

	// sequenceScanSQL scans the log for a key that has too many streams.
	sequenceScanSQL = limitBytes("position", "$8::bigint", `
SELECT `+eventrows.Columns+`
  FROM {schema}.events e
 WHERE e.position > $1::bigint AND e.position <= $2::bigint AND e.partition = $5::bigint
   AND (e.partition_key = $4::text OR e.partition_key = '' AND e.stream_id = $4::text)
   AND `+upcast.SelectsSQL("$6::text[]")+`
   AND (cardinality($7::text[]) = 0 OR split_part(e.stream_id, '-', 1) = ANY ($7::text[]))
 ORDER BY e.position LIMIT $3`)
)

package eventlog

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// DeletedSQL is a subquery of the positions that deletions and moves have removed, with their stream_id and types.
const DeletedSQL = `(SELECT position, stream_id, types FROM {schema}.deleted_events)`

// Span summarizes a range of positions. Appending to the range or deleting from it changes the summary.
type Span struct {
	// Last is the position of the last event, or 0.
	Last int64
	// Mark tells that event from another one that has taken its position after a restore.
	Mark string
	// Deleted is a digest of the deleted positions, or "" if there are none.
	Deleted string
}

const markSQL = `to_hex(hashtextextended(concat(e.id, ' ', extract(epoch FROM e.recorded_at)), 0))`

// spansSQL walks back from position $2 in spans of $1 positions, with one step in the index for each span that has events.
var spansSQL = `
WITH RECURSIVE ends (position, mark) AS (
  ` + LatestSQL("e.position, "+markSQL, "$2::bigint", "1") + `
  UNION ALL
  SELECT earlier.* FROM ends, LATERAL ` + LatestSQL("e.position, "+markSQL, "(ends.position - 1) / $1::bigint * $1::bigint", "1") + ` earlier)
SELECT number * $1::bigint, coalesce(kept.position, 0), coalesce(kept.mark, ''), coalesce(gone.digest, '')
  FROM (SELECT (position - 1) / $1::bigint AS number, * FROM ends) kept
  FULL JOIN (SELECT (position - 1) / $1::bigint AS number, to_hex(bit_xor(hashint8extended(position, 0))) AS digest
               FROM ` + DeletedSQL + ` d GROUP BY 1) gone USING (number)`

// Spans divides the log into spans of size positions, and returns those with deletions or with events up to through.
// The key is the position before the span. It fails with an [*eventstore.HistoryError] if a table partition is missing.
func (r Reader) Spans(ctx context.Context, size, through int64) (map[int64]Span, error) {
	spans := map[int64]Span{}
	var after int64
	var s Span
	_, err := pgx.ForEachRow(r.query(ctx, spansSQL, size, through), []any{&after, &s.Last, &s.Mark, &s.Deleted}, func() error {
		spans[after] = s
		return nil
	})
	if err != nil {
		return nil, err
	}
	return spans, RequireHistory(ctx, r.DB, r.Schema, 0, Unbounded)
}

// MarkAt returns the [Span.Mark] of the event at a position, or "" if there is none.
func (r Reader) MarkAt(ctx context.Context, position int64) (mark string, err error) {
	err = r.queryRow(ctx, `SELECT coalesce(`+AtSQL(markSQL, "$1::bigint")+`, '')`, position).Scan(&mark)
	return mark, err
}

// Lineage returns the log's epoch, and a text that changes with a failover and with a restore to another database.
func (r Reader) Lineage(ctx context.Context) (epoch, server string, err error) {
	const sql = `SELECT epoch::text, concat_ws('/', system_identifier, database_oid, ` + TimelineSQL + `, timeline_start) FROM {schema}.store WHERE singleton`
	err = r.queryRow(ctx, sql).Scan(&epoch, &server)
	return epoch, server, err
}

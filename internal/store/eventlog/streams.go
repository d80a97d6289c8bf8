package eventlog

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// A stream's ID is "category-id", and '.' follows '-' in byte order. The streams of a category therefore lie between
// "category-" and "category.", and the first ID after that belongs to the next category.

// HasEventsSQL is the condition that the stream s has events and is not deleted.
const HasEventsSQL = `s.version > 0 AND NOT (s.closed AND {schema}.is_deleted(s.stream_id))`

// StreamSQL is a subquery of the stream with an ID. Its columns are stream_id, last_version and key, the partition key.
func StreamSQL(id string) string {
	return `(SELECT s.stream_id, s.version AS last_version, coalesce(nullif(s.partition_key, ''), s.stream_id) AS key FROM {schema}.streams s WHERE s.stream_id = ` + id + ` LIMIT 1)`
}

// FirstStreamSQL is the ID of the first stream of a category that has events, or NULL.
func FirstStreamSQL(category string) string {
	return `(SELECT min(s.stream_id) FROM {schema}.streams s WHERE ` + inCategory("s", category) + ` AND ` + HasEventsSQL + `)`
}

func inCategory(alias, category string) string {
	return alias + `.stream_id >= ` + category + ` || '-' AND ` + alias + `.stream_id < ` + category + ` || '.'`
}

// CategoriesSQL is a subquery of the categories in which a stream s meets a condition, in byte order. Its column is
// name. It takes one step in the index for each row that the outer query reads.
func CategoriesSQL(condition string) string {
	first := func(from string) string {
		return `(SELECT split_part(s.stream_id, '-', 1) FROM {schema}.streams s WHERE ` + from + ` AND ` + condition + ` ORDER BY s.stream_id LIMIT 1)`
	}
	return `(WITH RECURSIVE c (name) AS (
  ` + first("true") + ` UNION ALL SELECT ` + first("s.stream_id >= c.name || '.'") + ` FROM c WHERE c.name IS NOT NULL)
SELECT name FROM c WHERE name IS NOT NULL)`
}

// Categories returns the first categories in byte order.
func (r Reader) Categories(ctx context.Context, limit int) ([]string, error) {
	return pgx.CollectRows(r.query(ctx, `SELECT name FROM `+CategoriesSQL("true")+` c LIMIT $1`, limit), pgx.RowTo[string])
}

// FirstCategory returns the category of the first event of these types, or "". It reads the log up to that event.
func (r Reader) FirstCategory(ctx context.Context, types []string) (string, error) {
	const sql = `SELECT coalesce((SELECT split_part(stream_id, '-', 1) FROM {schema}.events WHERE type = ANY ($1::text[]) ORDER BY position LIMIT 1), '')`
	return pgx.CollectExactlyOneRow(r.query(ctx, sql, types), pgx.RowTo[string])
}

// SampleTypes returns the types of the first n and the last n events of a category, in the order of its streams.
func (r Reader) SampleTypes(ctx context.Context, category string, n int) ([]string, error) {
	types := `SELECT e.type FROM {schema}.events e WHERE ` + inCategory("e", "$1")
	sql := `(` + types + ` ORDER BY e.stream_id, e.version LIMIT $2) UNION (` + types + ` ORDER BY e.stream_id DESC, e.version DESC LIMIT $2)`
	return pgx.CollectRows(r.query(ctx, sql, category, n), pgx.RowTo[string])
}

package shapecheck

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// SnapshotIDs returns up to 100 random IDs of a category's aggregates that have snapshots.
func SnapshotIDs(ctx context.Context, db pgsql.DB, schema, category string) ([]string, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(snapshotIDsSQL, schema), category, pgsql.Quote(schema, "stream_snapshots")) // CollectRows returns the error
	ids, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return nil, fmt.Errorf("sample the snapshots of %q: %w", category, err)
	}
	return ids, nil
}

// The statement reads about 8 MB of the table. The first rows by index cover a category that is too small for that sample.
const snapshotIDsSQL = `
SELECT substr(stream_id, length($1::text) + 2) FROM (
  SELECT stream_id FROM {schema}.stream_snapshots TABLESAMPLE SYSTEM (least(100, 8e8 / (pg_relation_size($2::text::regclass) + 1)))
   WHERE starts_with(stream_id, $1::text || '-')
  UNION
  (SELECT stream_id FROM {schema}.stream_snapshots WHERE stream_id >= $1::text || '-' AND stream_id < $1::text || '.' ORDER BY stream_id LIMIT 100)
) s ORDER BY random() LIMIT 100`

package store

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// ForeignInputs counts the buffered inputs of one version's instances that are neither stuck nor paused.
type ForeignInputs struct {
	All, Old int
	Last     int64 // the highest input number
}

// ForeignInputs returns the counts of all versions except own. Inputs with a number up to old count as old.
func (s Store) ForeignInputs(ctx context.Context, db pgsql.DB, own []int, old int64) (map[int]ForeignInputs, error) {
	found := map[int]ForeignInputs{}
	var version int
	var f ForeignInputs
	rows, _ := db.Query(ctx, s.sql(foreignInputsSQL), s.Saga, own, old)
	_, err := pgx.ForEachRow(rows, []any{&version, &f.All, &f.Old, &f.Last}, func() error {
		found[version] = f
		return nil
	})
	return found, s.wrap("count the inputs of other versions", err)
}

const foreignInputsSQL = `
SELECT s.version, count(*)::int, (count(*) FILTER (WHERE i.input <= $3))::int, max(i.input) FROM {schema}.sagas s
 CROSS JOIN LATERAL (SELECT x.input FROM {schema}.saga_inputs x WHERE x.saga = $1 AND x.key = s.key AND x.run = s.run OFFSET 0) i
 WHERE s.saga = $1 AND s.held > 0 AND s.paused_at IS NULL AND s.stuck = '' AND s.version <> ALL ($2::int[]) GROUP BY s.version`

// MarkMissing marks up to limit instances of a version that have buffered inputs as stuck, and returns them. It skips
// instances that are locked, paused or already stuck.
func (s Store) MarkMissing(ctx context.Context, db pgsql.DB, version, limit int) ([]ID, error) {
	rows, _ := pgsql.ReadCommitted(db).Query(ctx, s.sql(markMissingSQL), s.Saga, s.Now(), version, limit)
	ids, err := pgx.CollectRows(rows, pgx.RowToStructByPos[ID])
	return ids, s.wrap("mark the instances of a missing version", err)
}

const markMissingSQL = `
WITH m AS MATERIALIZED (
  SELECT x.key, x.run FROM {schema}.sagas x
   WHERE x.saga = $1 AND x.held > 0 AND x.paused_at IS NULL AND x.stuck = '' AND x.version = $3 LIMIT $4 FOR UPDATE SKIP LOCKED)
UPDATE {schema}.sagas s
   SET stuck = 'handler_missing', stuck_text = 'no program that runs has version ' || s.version || ' of the definition',
       stuck_since = coalesce($2::timestamptz, clock_timestamp()), revision = s.revision + 1
  FROM m WHERE s.saga = $1 AND s.key = m.key AND s.run = m.run
RETURNING s.key, s.run`

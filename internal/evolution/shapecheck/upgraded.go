package shapecheck

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// EarlierConsumersSQL is the array of the consumers that a release before 1.0 has installed.
const EarlierConsumersSQL = `ARRAY(SELECT c.consumer FROM {schema}.consumers c
 WHERE c.created_at < coalesce((SELECT min(m.applied_at) FROM {schema}.migrations m WHERE m.version >= 71), 'infinity'))`

// UpgradedSagas returns the sagas and reactors that a release before 1.0 has installed. Those releases could install nothing
// after migration 71, so the answer is the same before and after the upgrade.
func UpgradedSagas(ctx context.Context, db pgsql.DB, schema string) ([]string, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(`
SELECT n.saga FROM {schema}.saga_names n JOIN {schema}.consumers c ON c.consumer = `+registry.SagaConsumerSQL("n.saga")+`
 WHERE c.created_at < coalesce((SELECT min(m.applied_at) FROM {schema}.migrations m WHERE m.version >= 71), 'infinity')`, schema))
	names, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return nil, fmt.Errorf("list the sagas of earlier releases: %w", err)
	}
	return names, nil
}

// DroppedStarts reports whether a release before 1.0 has counted a delayed command that a saga dropped for its key.
func DroppedStarts(ctx context.Context, db pgsql.DB, schema, saga string) (dropped bool, _ error) {
	const sql = `SELECT EXISTS (SELECT FROM {schema}.saga_drops WHERE saga = $1 AND cause IN ('delayed', 'merged'))`
	if err := db.QueryRow(ctx, pgsql.Expand(sql, schema), saga).Scan(&dropped); err != nil && !pgsql.IsMissing(err) {
		return false, fmt.Errorf("read the dropped events of saga %q: %w", saga, err)
	}
	return dropped, nil
}

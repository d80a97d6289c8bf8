package browse

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// CommandTypes returns the command types that applications have recorded at start, sorted by name.
func (r Reader) CommandTypes(ctx context.Context) ([]string, error) {
	types, err := pgx.CollectRows(r.query(ctx, `
SELECT DISTINCT (name #>> '{}') COLLATE "C" FROM {schema}.shapes, jsonb_path_query(record, '$.declared[*].name') name
 WHERE scope = 'commands' AND NOT `+isDroppedSQL(`'command ' || (name #>> '{}')`)+` ORDER BY 1`), pgx.RowTo[string])
	return types, wrap("the command types", err)
}

// SagaOutlines returns the definitions of sagas that applications have recorded at start, sorted by name.
func (r Reader) SagaOutlines(ctx context.Context) ([]flow.Outline, error) {
	outlines, err := pgx.CollectRows(r.query(ctx, `
SELECT s.record FROM {schema}.shapes s
 WHERE s.scope LIKE 'outline %' AND NOT `+isDroppedSQL(`substr(s.scope, length('outline ') + 1)`)+` ORDER BY s.scope`), pgx.RowTo[flow.Outline])
	return outlines, wrap("the steps of sagas", err)
}

// isDroppedSQL is true if a later release no longer registers the name that has a key in the ledger of names.
func isDroppedSQL(key string) string {
	return `EXISTS (SELECT FROM {schema}.shapes l WHERE l.scope = 'names' AND l.record -> (` + key + `) -> 'dropped' = 'true')`
}

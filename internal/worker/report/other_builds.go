package report

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// RunByOtherBuilds returns the consumers for which a live process of another executable has a worker, even on standby.
func RunByOtherBuilds(ctx context.Context, db pgsql.DB, schema string) ([]registry.Ref, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(`
SELECT DISTINCT w.name, w.version FROM {schema}.processes p, jsonb_to_recordset(p.workers) w(kind text, name text, version int)
 WHERE p.build <> $1 AND NOT p.stopped AND p.expires_at > clock_timestamp() AND w.kind = $2 AND w.version > 0`, schema), BuildID(), string(Consumer))
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (registry.Ref, error) {
		ref := registry.Ref{Store: schema}
		err := row.Scan(&ref.Name, &ref.Version)
		return ref, err
	})
}

package registry

import (
	"context"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// RetiredBy is the prefix of a retired segment's owner name. The mark is an expired lease, so a worker of any release
// replaces it.
const RetiredBy = "retired by "

// Retire marks all versions of an inbox, relay or dispatcher as removed from the application, unless a worker holds a
// lease. Checkpoints and dead letters stay. kind is empty if there is no such consumer.
func Retire(ctx context.Context, db pgsql.DB, store, name, actor, reason string) (kind string, retired bool, err error) {
	err = db.QueryRow(ctx, pgsql.Expand(`
WITH c AS (SELECT coalesce(min(kind), '') AS kind FROM {schema}.consumers WHERE consumer = $1),
leases AS MATERIALIZED (SELECT expires_at FROM {schema}.segments WHERE consumer = $1 ORDER BY version, segment FOR NO KEY UPDATE),
marked AS (
  UPDATE {schema}.segments SET owner = $2, epoch = epoch + 1 FROM c
   WHERE consumer = $1 AND c.kind IN ('inbox', 'relay', 'dispatcher') AND (SELECT max(expires_at) FROM leases) < clock_timestamp()
  RETURNING 1)
SELECT kind, EXISTS (SELECT FROM marked) FROM c`, store), name, RetiredBy+actor+": "+reason).Scan(&kind, &retired)
	return kind, retired, err
}

package registry

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// Fed is a consumer whose input is written by the process that appends events.
type Fed struct{ Name, Kind string }

// FedByAppends lists the inline projections, and the relay unless it is retired.
func FedByAppends(ctx context.Context, db pgsql.DB, store string) ([]Fed, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(`
SELECT DISTINCT c.consumer, c.kind FROM {schema}.consumers c
 WHERE c.kind IN ('inline', 'relay')
   AND NOT EXISTS (SELECT FROM {schema}.segments g WHERE g.consumer = c.consumer AND starts_with(g.owner, $1))
 ORDER BY 1`, store), RetiredBy)
	return pgx.CollectRows(rows, pgx.RowToStructByPos[Fed])
}

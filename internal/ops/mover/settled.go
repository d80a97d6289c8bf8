package mover

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// settledRows names the transactions of the source whose rows the target may lack. The zero value names all, so a copier
// must not outlive the target's copy, or a failover of the source.
type settledRows struct {
	since *int64  // this transaction and all later ones
	open  []int64 // the earlier ones that had not ended
}

// nextSettledSQL lists the open transactions itself, because a snapshot omits subtransactions. With only the oldest, one
// long transaction would make every round copy the same rows again.
const nextSettledSQL = `
SELECT s.next, ARRAY(
         SELECT x FROM (SELECT unnest($2::bigint[]) UNION ALL SELECT generate_series(greatest(s.oldest, $1::bigint), s.next - 1)) candidates(x)
          WHERE pg_xact_status(x::text::xid8) = 'in progress')
  FROM (SELECT pg_snapshot_xmin(p)::text::bigint, pg_snapshot_xmax(p)::text::bigint FROM pg_current_snapshot() p) s(oldest, next)`

const historySQL = `SELECT name, item FROM {schema}.export_tenant_history($1, $2::bigint::text::xid8::xid, $3::bigint[]::text[]::xid8[]::xid[])`

// copySettled copies the rows that start no work, as far as they have changed since the previous call: outcomes, finished
// operations, ended firings, ended instances, and the history and commands of all instances.
func (c *copier) copySettled(ctx context.Context) error {
	if c.from.is(tenancy.Leaving) { // copyWork follows, and must read them in its own snapshot
		return nil
	}
	return c.copyChanges(ctx, func(pgx.Tx) error { return nil })
}

// copyChanges copies the settled rows that have changed, and then calls more with the same snapshot of the source.
func (c *copier) copyChanges(ctx context.Context, more func(source pgx.Tx) error) error {
	var next settledRows
	if err := pgsql.Maintenance(c.from.Pool).QueryRow(ctx, nextSettledSQL, c.settled.since, c.settled.open).Scan(&next.since, &next.open); err != nil {
		return err
	}
	return c.inSnapshot(ctx, func(source pgx.Tx) error {
		store := func(rows []row) error {
			if err := c.importPart(ctx, nil, rows); err != nil {
				return err
			}
			return c.onPage(ctx)
		}
		if err := c.export(ctx, source, store, historySQL, c.from.Tenant, c.settled.since, c.settled.open); err != nil {
			return err
		}
		c.settled = next
		return more(source)
	})
}

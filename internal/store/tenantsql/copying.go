package tenantsql

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// MarkCopying makes the store refuse the tenant's deletion, because the call with this number may copy the tenant to
// another shard. Call it before [Claim.Take], which then sees a deletion that came first.
func (t Table) MarkCopying(ctx context.Context, tenant string, number int64) error {
	b := &pgx.Batch{}
	b.Queue(t.sql(`
INSERT INTO {schema}.tenant_moves AS m (tenant, copying) VALUES ($1, $2)
    ON CONFLICT (tenant) DO UPDATE SET copying = greatest(m.copying, $2), paused = CASE m.copying WHEN 0 THEN '0' ELSE m.paused END`), tenant, number)
	b.Queue(t.sql(`SELECT `+LockedStateSQL("$1", "FOR SHARE")), tenant)
	return pgsql.MarkOwn(pgsql.Maintenance(t.DB).SendBatch(ctx, b).Close())
}

// UnmarkCopying undoes [Table.MarkCopying] and [Claim.HoldErasures] for the calls up to a number.
func (t Table) UnmarkCopying(ctx context.Context, tenant string, number int64) error {
	_, err := pgsql.Maintenance(t.DB).Exec(ctx, t.sql(`
UPDATE {schema}.tenant_moves SET copying = 0, erasures_resume = NULL WHERE tenant = $1 AND copying BETWEEN 1 AND $2`), tenant, number)
	return pgsql.MarkOwn(err)
}

package store

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// HasTenants reports whether the store has tenants.
func (s Store) HasTenants(ctx context.Context, db pgsql.DB) (has bool, err error) {
	err = db.QueryRow(ctx, s.sql(`SELECT tenants FROM {schema}.store`)).Scan(&has)
	return has, s.wrap("read the store's mode", err)
}

// GoneTenants finds those of the tenants that were deleted or have moved away. Until the transaction ends, the SQL
// function purge_tenant_sagas waits, so that it cannot miss a row of the others. Call it before [Store.Lock].
func (s Store) GoneTenants(b *pgx.Batch, tenants []string, gone *[]string) {
	b.Queue(s.sql(`SELECT pg_advisory_xact_lock_shared(hashtextextended('daybook saga tenants ' || '{schema}.sagas'::regclass::oid, 0))`))
	b.Queue(s.sql(`SELECT ARRAY(SELECT name FROM {schema}.tenants WHERE name = ANY ($1::text[]) AND state IN ('left', 'deleting', 'deleted'))`), tenants).
		QueryRow(scan(gone))
}

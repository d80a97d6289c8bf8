package store

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// HasTenants reports whether the store has tenants.
func (s Store) HasTenants(ctx context.Context, db pgsql.DB) (has bool, err error) {
	has, err = tenantsql.HasTenants(ctx, db, s.Schema)
	return has, s.wrap("read the store's mode", err)
}

// GoneTenants finds those of the tenants that were deleted or have moved away. Until the transaction ends, the SQL
// function purge_tenant_sagas waits, so that it cannot miss a row of the others. Call it before [Store.Lock].
func (s Store) GoneTenants(b *pgx.Batch, tenants []string, gone *[]string) {
	b.Queue(s.sql(`SELECT pg_advisory_xact_lock_shared(hashtextextended('daybook saga tenants ' || '{schema}.sagas'::regclass::oid, 0))`))
	b.Queue(s.sql(goneTenantsSQL), tenants).QueryRow(scan(gone))
}

var goneTenantsSQL = `
SELECT ARRAY(SELECT name FROM (` + tenantsql.InStateSQL(tenancy.Left, tenancy.Deleting, tenancy.Deleted) + `) gone WHERE name = ANY ($1::text[]))`

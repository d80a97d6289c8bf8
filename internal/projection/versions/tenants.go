package versions

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// WithTenants reports whether b is a view in a store with tenants.
func (b Build) WithTenants() bool {
	return strings.HasPrefix(b.Fingerprint, control.PerTenantView) || strings.HasPrefix(b.Fingerprint, control.GlobalView)
}

// tenantTables returns the quoted names of the tables of b whose rows belong to the tenant in their column tenant.
func (b Build) tenantTables(ctx context.Context, tx pgsql.DB) (tables []string, err error) {
	if b.IsView() && strings.HasPrefix(b.Fingerprint, control.PerTenantView) {
		return []string{pgsql.Quote(b.Home, b.Storage())}, nil
	} else if len(b.Tables) == 0 {
		return nil, nil
	}
	err = tx.QueryRow(ctx, `
SELECT array_agg(format('%I.%I', $1::text, c.relname) ORDER BY c.oid)
  FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid AND a.attname = 'tenant'
 WHERE c.relnamespace = to_regnamespace(quote_ident($1)) AND c.relkind IN ('r', 'p')`, b.Storage()).Scan(&tables)
	return tables, err
}

// PurgeTenant deletes a tenant's rows from every version and shadow of every projection. No worker may still be able to
// read the tenant's events. Some projections may hold more of the tenant's data, which only a rebuild removes: global
// views, and handler projections that have a table without the column tenant, or no Tables. [MarkDeletion] finds those.
func PurgeTenant(ctx context.Context, pool pgsql.Beginner, db pgsql.DB, store, tenant string) error {
	all, err := List(ctx, db, store)
	if err != nil {
		return err
	}
	for _, first := range slices.CompactFunc(all, func(a, b Build) bool { return a.Name == b.Name }) {
		err := Transact(ctx, pool, store, first.Name, func(tx pgx.Tx, builds []Build) error {
			for _, b := range builds {
				if err := b.purge(ctx, tx, tenant); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return fmt.Errorf("delete the rows of tenant %q from projection %q: %w", tenant, first.Name, err)
		}
	}
	return nil
}

func (b Build) purge(ctx context.Context, tx pgx.Tx, tenant string) error {
	tables, err := b.tenantTables(ctx, tx)
	if err != nil || len(tables) == 0 {
		return err
	}
	for i, table := range tables { // in one statement, because of foreign keys between the tables
		tables[i] = fmt.Sprintf("d%d AS (DELETE FROM %s WHERE tenant::text = $1)", i, table)
	}
	if err := registry.Fence(ctx, tx, b.Ref); err != nil { // rejects a batch that has already read the events
		return err
	}
	_, err = tx.Exec(ctx, "WITH "+strings.Join(tables, ", ")+" SELECT", tenant)
	return err
}

package versions

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// hasHandlerTables reports whether the application's own SQL may write the tables of b.
func (b Build) hasHandlerTables() bool { return !b.IsView() && !b.IsWindow() }

// RestrictToTenants gives the tables of b row-level security by tenant, keeps handlers from writing the rows of other
// tenants, and confines the SQL views to the named tenant. Shadows inherit all of that. The store must have tenants.
func (b Build) RestrictToTenants(ctx context.Context, tx pgx.Tx) error {
	tables, err := b.tenantTables(ctx, tx)
	if err != nil || len(tables) == 0 {
		return err
	}
	_, err = tx.Exec(ctx, pgsql.Expand(`
SELECT {schema}.restrict_to_tenant(t), CASE WHEN $2 THEN {schema}.confine_handlers(t) END
  FROM unnest($1::text[]) name, to_regclass(name) t WHERE t IS NOT NULL`, b.Store), tables, b.hasHandlerTables())
	return err
}

// RestrictAll calls [Build.RestrictToTenants] for every version and shadow of the named projections. The store must have
// tenants. Each has a transaction of its own, which waits briefly for a busy table and is repeated until ctx ends.
func RestrictAll(ctx context.Context, db pgsql.Conn, store string, names []string) error {
	builds, err := List(ctx, pgsql.Maintenance(db), store, names...)
	if err != nil {
		return err
	}
	for _, b := range builds {
		var waited bool
		err := pgsql.RetryContention(ctx, func() error {
			defer func() { waited = true }()
			return pgsql.Transact(ctx, db, pgsql.MaintenanceTx(), func(tx pgx.Tx) error {
				if waited {
					if err := b.displaceVacuums(ctx, tx); err != nil {
						return err
					}
				}
				return b.RestrictToTenants(ctx, tx)
			})
		})
		// Another version may have another owner, and a shadow may have been dropped meanwhile. A finding reports the former.
		if err != nil && !pgsql.IsMissing(err) && !pgsql.Is(err, pgsql.InsufficientPrivilege) {
			return fmt.Errorf("%s: %w", b.Ref, err)
		}
	}
	return nil
}

func (b Build) displaceVacuums(ctx context.Context, tx pgx.Tx) error {
	tables, err := b.tenantTables(ctx, tx)
	if err != nil || len(tables) == 0 {
		return err
	}
	return pgsql.DisplaceVacuum(ctx, tx, strings.Join(tables, ", "))
}

// TenantTable describes the protection of a table that has the column tenant.
type TenantTable struct {
	Name string
	// Restricted is set if it has the policies, triggers and SQL view of [Build.RestrictToTenants].
	Restricted bool
	// Disabled is set if someone has turned its row-level security off.
	Disabled bool
	// Indexed is set if an index starts with the column.
	Indexed bool
}

// UnconfinedViewsSQL selects the rows of the function sql_views whose SQL view can show the rows of several tenants. It
// also works on the schema of an earlier release.
const UnconfinedViewsSQL = `
SELECT s.* FROM {schema}.sql_views() s JOIN pg_policy p ON p.polrelid = s.source AND p.polname = 'daybook_tenant'
 WHERE NOT EXISTS (SELECT FROM pg_rewrite r JOIN pg_depend d ON d.classid = r.tableoid AND d.objid = r.oid
                     JOIN pg_proc f ON f.tableoid = d.refclassid AND f.oid = d.refobjid WHERE r.ev_class = s.reader AND f.proname = 'shows_tenant')`

// CheckTenantTables describes the tables of b that have the column tenant.
func (b Build) CheckTenantTables(ctx context.Context, db pgsql.DB) ([]TenantTable, error) {
	names, err := b.tenantTables(ctx, db)
	if err != nil || len(names) == 0 {
		return nil, err
	}
	rows, _ := db.Query(ctx, pgsql.Expand(`
WITH unconfined AS MATERIALIZED (`+UnconfinedViewsSQL+`)
SELECT c.oid::regclass::text,
       c.relrowsecurity AND 'daybook_tenant' = ANY (policies) AND (NOT $2 OR triggers @> '{daybook_tenant, daybook_tenant_new}')
         AND c.oid NOT IN (SELECT source FROM unconfined),
       NOT c.relrowsecurity AND 'daybook_tenant' = ANY (policies),
       EXISTS (SELECT FROM pg_index i JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = i.indkey[0]
                WHERE i.indrelid = c.oid AND i.indisvalid AND a.attname = 'tenant')
  FROM unnest($1::text[]) t JOIN pg_class c ON c.oid = to_regclass(t),
       LATERAL (SELECT ARRAY(SELECT polname FROM pg_policy WHERE polrelid = c.oid) AS policies,
                       ARRAY(SELECT tgname FROM pg_trigger WHERE tgrelid = c.oid AND tgenabled <> 'D') AS triggers) attached`, b.Store),
		names, b.hasHandlerTables())
	return pgx.CollectRows(rows, pgx.RowToStructByPos[TenantTable])
}

// TablesWithNullTenant returns the tables of handler projections that have rows whose tenant is NULL, as far as the role
// may read them. Handlers of earlier releases could write such rows, and no deletion of a tenant finds them.
func TablesWithNullTenant(ctx context.Context, db pgsql.DB, store string) ([]string, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(`
SELECT c.oid::regclass::text FROM `+ModelTablesSQL+`
  JOIN pg_attribute a ON a.attrelid = c.oid AND a.attname = 'tenant' AND NOT a.attnotnull
 WHERE c.relkind = 'r' AND v.tables <> '{}' AND v.on_erasure <> '`+EraseNothing+`'
   AND has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT') ORDER BY 1`, store))
	nullable, err := pgx.CollectRows(rows, pgx.RowTo[string])
	var found []string
	for _, table := range slices.Compact(nullable) {
		var hasRows bool
		switch err := db.QueryRow(ctx, "SELECT EXISTS (SELECT FROM "+table+" WHERE tenant IS NULL)").Scan(&hasRows); {
		case hasRows:
			found = append(found, table)
		case err != nil && !pgsql.IsMissing(err): // a version may have been dropped meanwhile
			return nil, err
		}
	}
	return found, err
}

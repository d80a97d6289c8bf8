package preflight

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/readmodel/eventtable"
	"github.com/daybook-go/daybook/internal/readmodel/versions"
)

// tenantFindings reports the projections whose tables may mix the rows of tenants, or show them to the wrong readers.
func tenantFindings(ctx context.Context, in input) (found []Finding, _ error) {
	names := in.Program.ProjectionNames()
	if !in.Tenants || len(names) == 0 {
		return nil, nil
	}
	builds, err := versions.List(ctx, in.Pool, in.Schema, names...)
	if err != nil {
		return nil, err
	}
	var handlers []string // the projections that run the application's SQL for one tenant
	var indexed []string  // the tables on which a plan can outlast the naming of a tenant
	for _, b := range slices.DeleteFunc(builds, versions.Build.IsShadow) {
		separate, tables, err := b.CheckTenantTables(ctx, in.Pool)
		if err != nil {
			return found, err
		}
		for _, table := range tables {
			found = append(found, in.tableFindings(b, table)...)
			if table.UnsafeIndex && b.Role == versions.Active {
				indexed = append(indexed, table.Name)
			}
		}
		if b.IsView() || b.Role != versions.Active {
			continue
		}
		if !separate {
			found = append(found, Finding{
				Code: "tenants-share-table", Subject: b.Name,
				Cause:  fmt.Sprintf(`projection %q declares no Tables, or one without the column "tenant", so equal IDs of two tenants may share a row`, b.Name),
				Remedy: "in a new Version, list its Tables and store Metadata.Tenant in that column of each; accept this finding if the projection is global",
			})
		}
		if len(tables) > 0 && !b.IsWindow() && !slices.Contains(in.Program.EventTables, b.Name) {
			handlers = append(handlers, b.Name)
		}
	}
	if !in.ConfineReads {
		return append(found, unconfinedFindings(handlers, indexed)...), nil
	}
	bypass, err := bypassFindings(ctx, in.Pool)
	return append(found, bypass...), err
}

// tableFindings reports what a table with the column tenant lacks.
func (in input) tableFindings(b versions.Build, t versions.TenantTable) (found []Finding) {
	switch {
	case in.installs && !t.Disabled: // the installation adds what is missing
	case !t.Restricted:
		found = append(found, Finding{
			Code: "tenant-security-missing", Subject: t.Name, Incident: true,
			Cause:  t.Name + " lets SQL for one tenant reach the rows of others",
			Remedy: fmt.Sprintf("as its owner, run ALTER TABLE %s ENABLE ROW LEVEL SECURITY, and call App.Migrate", t.Name),
		})
	case in.ConfineReads && !t.ConfinesReads:
		found = append(found, Finding{
			Code: "tenant-security-missing", Subject: t.Name, Incident: true,
			Cause:  "Config.ConfineReads is not in effect on " + t.Name,
			Remedy: "call App.Migrate with that setting, as the table's owner",
		})
	}
	if !t.Indexed && b.Role == versions.Active && slices.Contains(in.Program.EventTables, b.Name) {
		found = append(found, Finding{
			Code: "tenant-index-missing", Subject: t.Name,
			Cause:  fmt.Sprintf("event table %s has no index by tenant, so a query or deletion of one tenant reads the rows of all", t.Name),
			Remedy: fmt.Sprintf("as its owner, run CREATE INDEX CONCURRENTLY ON %s %s", t.Name, eventtable.TenantIndex),
		})
	}
	return found
}

// unconfinedFindings reports what can read the rows of other tenants without Config.ConfineReads: the handlers of these
// projections, and prepared statements on these tables.
func unconfinedFindings(handlers, indexed []string) []Finding {
	var causes []string
	if len(handlers) > 0 {
		causes = append(causes, fmt.Sprintf("the handlers of the projections %q can read the rows of all tenants, so a forgotten condition copies data between tenants", handlers))
	}
	if len(indexed) > 0 {
		causes = append(causes, fmt.Sprintf("the tables %q have an index on numeric, jsonb or an expression, so a prepared statement of the App's role can ignore daybook.tenant", indexed))
	}
	if len(causes) == 0 {
		return nil
	}
	return []Finding{{
		Code: "tenant-reads-unconfined", Cause: strings.Join(causes, "; "),
		Remedy: "set Config.ConfineReads, and call App.Migrate; accept this finding if a handler reads across tenants on purpose",
	}}
}

// bypassFindings reports the App's role if Config.ConfineReads cannot apply to it.
func bypassFindings(ctx context.Context, pool *pgxpool.Pool) ([]Finding, error) {
	var role string
	var bypasses bool
	err := pool.QueryRow(ctx, `SELECT quote_ident(rolname), rolsuper OR rolbypassrls FROM pg_roles WHERE rolname = current_user`).Scan(&role, &bypasses)
	if err != nil || !bypasses {
		return nil, err
	}
	return []Finding{{
		Code: "tenant-reads-unconfined", Subject: role,
		Cause:  fmt.Sprintf("role %s bypasses row-level security, so Config.ConfineReads does not apply to it", role),
		Remedy: "run the App as a role without SUPERUSER and BYPASSRLS, such as one of `daybook grants`",
	}}, nil
}

// backupFindings reports the roles as which pg_dump fails, because the row-level security of read models applies to them.
func backupFindings(ctx context.Context, in input) (found []Finding, _ error) {
	if !in.Tenants {
		return nil, nil
	}
	var role string
	var owner bool
	rows, _ := in.Pool.Query(ctx, pgsql.Expand(backupRolesSQL, in.Schema))
	_, err := pgx.ForEachRow(rows, []any{&role, &owner}, func() error {
		grant := fmt.Sprintf("run ALTER ROLE %s BYPASSRLS", role)
		if owner { // with that attribute, it would escape Config.ConfineReads
			grant = "dump as the role of CREATE ROLE backup LOGIN BYPASSRLS IN ROLE pg_read_all_data"
		}
		found = append(found, Finding{
			Code: "backup-denied", Subject: role,
			Cause:  fmt.Sprintf("pg_dump fails as role %s, because row-level security applies to it in the read models", role),
			Remedy: grant + "; or pass --enable-row-security to pg_dump, and accept this finding",
		})
		return nil
	})
	return found, err
}

// backupRolesSQL selects the members of pg_read_all_data that obey row-level security. Unless another member bypasses it,
// it also selects the owners that must obey it.
const backupRolesSQL = `
WITH tables AS (SELECT c.relowner, c.relforcerowsecurity FROM ` + versions.ModelTablesSQL + ` WHERE c.relrowsecurity),
roles AS (
  SELECT oid, rolname, rolbypassrls, pg_has_role(oid, 'pg_read_all_data', 'USAGE') AS reads_all FROM pg_roles
   WHERE rolcanlogin AND NOT rolsuper AND has_database_privilege(oid, current_database(), 'CONNECT'))
SELECT quote_ident(r.rolname), bool_or(owns) FROM roles r, tables t, pg_has_role(r.oid, t.relowner, 'USAGE') owns
 WHERE NOT r.rolbypassrls
   AND CASE WHEN owns THEN t.relforcerowsecurity AND NOT EXISTS (SELECT FROM roles WHERE reads_all AND rolbypassrls) ELSE r.reads_all END
 GROUP BY 1 ORDER BY 1`

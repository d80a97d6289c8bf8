package preflight

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/projection/eventtable"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// tenantFindings reports the tables that may show the rows of a tenant to the wrong readers.
func tenantFindings(ctx context.Context, in input) (found []Finding, _ error) {
	names := in.Program.ProjectionNames()
	if !in.Tenants || len(names) == 0 {
		return nil, nil
	}
	builds, err := versions.List(ctx, in.Pool, in.Schema, names...)
	if err != nil {
		return nil, err
	}
	for _, b := range slices.DeleteFunc(builds, versions.Build.IsShadow) {
		tables, err := b.CheckTenantTables(ctx, in.Pool)
		if err != nil {
			return found, err
		}
		for _, table := range tables {
			found = append(found, in.tableFindings(b, table)...)
		}
	}
	return found, nil
}

// tableFindings reports what a table with the column tenant lacks.
func (in input) tableFindings(b versions.Build, t versions.TenantTable) (found []Finding) {
	if repairs := in.installs && !t.Disabled; !t.Restricted && !repairs {
		found = append(found, Finding{
			Code: "tenant-security-missing", Subject: t.Name, Incident: true,
			Cause: t.Name + " lets SQL for one tenant reach the rows of others",
			Remedy: fmt.Sprintf("as its owner, run ALTER TABLE %s ENABLE ROW LEVEL SECURITY, and call App.Migrate; "+
				"if you have rewritten its SQL view, give that the column tenant first", t.Name),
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

// backupFindings reports the roles as which pg_dump fails, because the row-level security of read models applies to them.
func backupFindings(ctx context.Context, in input) (found []Finding, _ error) {
	if !in.Tenants {
		return nil, nil
	}
	var role string
	rows, _ := in.Pool.Query(ctx, pgsql.Expand(backupRolesSQL, in.Schema))
	_, err := pgx.ForEachRow(rows, []any{&role}, func() error {
		found = append(found, Finding{
			Code: "backup-denied", Subject: role,
			Cause:  fmt.Sprintf("pg_dump fails as role %s, because row-level security applies to it in the read models", role),
			Remedy: fmt.Sprintf("run ALTER ROLE %s BYPASSRLS; or pass --enable-row-security to pg_dump, and accept this finding", role),
		})
		return nil
	})
	return found, err
}

// backupRolesSQL selects the members of pg_read_all_data that obey the row-level security of a table.
const backupRolesSQL = `
SELECT quote_ident(r.rolname) FROM pg_roles r
 WHERE r.rolcanlogin AND NOT r.rolsuper AND NOT r.rolbypassrls
   AND pg_has_role(r.oid, 'pg_read_all_data', 'USAGE') AND has_database_privilege(r.oid, current_database(), 'CONNECT')
   AND EXISTS (SELECT FROM ` + versions.ModelTablesSQL + ` WHERE c.relrowsecurity AND (c.relforcerowsecurity OR NOT pg_has_role(r.oid, c.relowner, 'USAGE')))
 ORDER BY 1`

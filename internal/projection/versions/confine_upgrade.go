package versions

import (
	"context"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// ReadTenantUpgrade reports whether a store with tenants, or one of the named projections in it, is as a release before 1.0
// has left it. affected describes the objects and roles that need a step outside the program.
func ReadTenantUpgrade(ctx context.Context, db pgsql.DB, store string, names []string) (due bool, affected []string, err error) {
	err = db.QueryRow(ctx, pgsql.Expand(tenantUpgradeSQL, store), names).Scan(&due, &affected)
	return due, affected, err
}

// tenantUpgradeSQL works before and after the upgrade of the schema. Those releases could install nothing after migration 71.
const tenantUpgradeSQL = `
WITH upgraded AS (SELECT coalesce(min(applied_at), 'infinity') AS at FROM {schema}.migrations WHERE version >= 71),
views AS MATERIALIZED (
  SELECT s.consumer, s.reader, c.kind = 'inline' AND c.fingerprint = '` + Handlers + `' AS keeps_rows
    FROM (` + UnconfinedViewsSQL + `) s JOIN {schema}.consumers c USING (consumer, version), upgraded u
   WHERE s.consumer = ANY ($1::text[]) AND c.created_at < u.at)
SELECT ` + tenantsql.HasTenantsSQL + ` AND (u.at = 'infinity' OR EXISTS (SELECT FROM views)), ARRAY(
  SELECT format('%s reads %s, so whoever reads or refreshes it must set daybook.tenant', what, v.reader)
    FROM views v JOIN pg_depend d ON d.refclassid = 'pg_class'::regclass AND d.refobjid = v.reader AND d.deptype = 'n',
         regexp_replace(pg_describe_object(d.classid, d.objid, 0), '^rule _RETURN on ', '') what
   WHERE what <> pg_describe_object(d.refclassid, d.refobjid, 0)
  UNION
  SELECT format('role %1$I keeps seeing all tenants after ALTER ROLE %1$I SET daybook.tenant = ''*''', r.rolname) FROM pg_roles r, views v
   WHERE r.rolcanlogin AND NOT r.rolsuper AND has_table_privilege(r.oid, v.reader, 'SELECT') AND NOT has_table_privilege(r.oid, '{schema}.consumers', 'UPDATE')
     AND (r.rolbypassrls OR has_column_privilege(r.oid, '{schema}.tenants', 'state', 'SELECT'))
  UNION
  SELECT format('the inline projection %s cannot be rebuilt, so check its rows for values of other tenants', consumer) FROM views WHERE keeps_rows
  ORDER BY 1) FROM upgraded u`

package tenantsql

import (
	"context"
	"fmt"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// hiddenSQL selects a table in which policies may hide rows from the role: one of the schema $1, or the table $2. A
// policy is open if it is the constant true, or is Daybook's own and the role serves all tenants.
const hiddenSQL = `
SELECT coalesce(min(c.oid::regclass::text), '') FROM pg_class c, LATERAL (
  SELECT bool_or(open) FILTER (WHERE polpermissive) AS admitted, bool_and(open) FILTER (WHERE NOT polpermissive) AS unrestricted
    FROM pg_policy p, LATERAL (SELECT pg_get_expr(p.polqual, p.polrelid) = 'true'
      OR p.polname IN ('daybook_rows', 'daybook_tenant') AND {schema}.serves_tenants($3::text::regclass) AS open) o
   WHERE p.polrelid = c.oid AND p.polcmd IN ('r', '*')
     AND EXISTS (SELECT FROM unnest(p.polroles) r WHERE CASE WHEN r = 0 THEN true ELSE pg_has_role(r, 'USAGE') END)) policies
 WHERE c.relrowsecurity AND (c.relnamespace = to_regnamespace($1) OR c.oid = to_regclass(nullif($2, ''))) AND row_security_active(c.oid)
   AND (admitted IS NOT TRUE OR unrestricted IS FALSE)`

// RequireAllRows fails if row-level security may hide rows from the role of db, in the store or in one more table. That
// name is quoted, and may be empty. Unlike the setting row_security, it lets the policies for tenants pass.
func RequireAllRows(ctx context.Context, db pgsql.DB, schema, table string) error {
	var hidden string
	err := db.QueryRow(ctx, pgsql.Expand(hiddenSQL, schema), pgsql.Quote(schema), table, pgsql.Quote(schema, "tenants")).Scan(&hidden)
	if err != nil || hidden == "" {
		return err
	}
	return fmt.Errorf("row-level security may hide rows of %s from this role: use a role that sees all rows, such as one with BYPASSRLS", hidden)
}

package tenantsql

// StrictNamedSQL is the condition that the SQL function restrict_to_tenant gives the policy daybook_named, without its
// exception for tables with an index that is not leakproof.
const StrictNamedSQL = `CASE
  WHEN NOT {schema}.serves_tenants('{schema}.tenants') OR {schema}.is_own_statement() THEN true
  ELSE coalesce(tenant::text = nullif(current_setting('daybook.tenant', true), ''), nullif(current_setting('daybook.tenant', true), '') IS NULL)
       OR (current_setting('daybook.handling', true) <> '') IS TRUE END`

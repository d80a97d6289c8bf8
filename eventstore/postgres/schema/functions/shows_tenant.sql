-- Reports whether a statement sees the rows of a tenant. PostgreSQL inlines it, so it has no SET clause. It names nothing in
-- this schema, because a reader of a view need not have the right to use it.
CREATE OR REPLACE FUNCTION {schema}.shows_tenant(tenant text, plans_all boolean)
 RETURNS boolean
 LANGUAGE sql
 STABLE PARALLEL SAFE
AS $function$
  SELECT CASE WHEN plans_all THEN coalesce(nullif(current_setting('daybook.reading', true), ''), current_setting('daybook.tenant', true)) IN ('*', tenant)
              ELSE tenant = coalesce(nullif(current_setting('daybook.reading', true), ''), current_setting('daybook.tenant', true)) END
$function$;

-- Limits other roles to the rows of the tenant in the setting daybook.tenant. That policy is restrictive, so no other
-- policy can widen it. PostgreSQL also needs a permissive one: daybook_rows, which gives way to the application's own.
CREATE OR REPLACE FUNCTION {schema}.restrict_to_tenant(rel regclass)
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET lock_timeout TO '200ms'
AS $function$
DECLARE
  t      pg_class := (SELECT c FROM pg_class c WHERE c.oid = rel);
  exempt text := format('{schema}.serves_tenants(%L)', '{schema}.tenants');
BEGIN
  IF EXISTS (SELECT FROM pg_policy WHERE polrelid = rel AND polname = 'daybook_tenant') THEN RETURN; END IF;
  -- After a transaction that has set it, the setting is '' instead of NULL.
  EXECUTE format($p$CREATE POLICY daybook_tenant ON %s AS RESTRICTIVE
    USING (%s OR tenant::text = nullif(current_setting('daybook.tenant', true), ''))$p$, rel, exempt);
  IF NOT t.relrowsecurity THEN
    EXECUTE format('CREATE POLICY daybook_rows ON %1$s USING (%2$s OR NOT {schema}.has_own_policy(%1$L));
                    ALTER TABLE %1$s ENABLE ROW LEVEL SECURITY', rel, exempt);
  END IF;
END $function$;

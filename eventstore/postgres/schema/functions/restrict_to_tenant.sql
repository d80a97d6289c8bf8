-- Limits the roles that do not serve all tenants to the rows of the tenant in the setting daybook.tenant. That policy is
-- restrictive, so no other policy can widen it. PostgreSQL also needs a permissive one: daybook_rows, which gives way to the
-- application's own. If the caller owns rel, it also confines the SQL view, and removes the policies that did so before
-- release 1.0. It takes no lock if there is nothing to do.
CREATE OR REPLACE FUNCTION {schema}.restrict_to_tenant(rel regclass)
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET lock_timeout TO '200ms'
AS $function$
DECLARE
  t      pg_class := (SELECT c FROM pg_class c WHERE c.oid = rel);
  exempt text := format('{schema}.serves_tenants(%L)', '{schema}.tenants');
  -- After a transaction that has set it, the setting is '' instead of NULL.
  named  text := $p$nullif(current_setting('daybook.tenant', true), '')$p$;
  v      record;
BEGIN
  IF NOT EXISTS (SELECT FROM pg_policy WHERE polrelid = rel AND polname = 'daybook_tenant') THEN
    EXECUTE format('CREATE POLICY daybook_tenant ON %s AS RESTRICTIVE USING (%s OR tenant::text = %s)', rel, exempt, named);
    IF NOT t.relrowsecurity THEN
      EXECUTE format('CREATE POLICY daybook_rows ON %1$s USING (%2$s OR NOT {schema}.has_own_policy(%1$L));
                      ALTER TABLE %1$s ENABLE ROW LEVEL SECURITY', rel, exempt);
    END IF;
  END IF;
  IF NOT pg_has_role(t.relowner, 'USAGE') THEN RETURN; END IF;
  IF EXISTS (SELECT FROM {schema}.views_on(rel) w WHERE NOT {schema}.is_confined(w.reader)) THEN
    FOR v IN SELECT s.*, w.replace, n.nspname, c.relname
               FROM {schema}.sql_views() s JOIN {schema}.views_on(rel) w USING (reader)
               JOIN pg_class c ON c.oid = s.reader JOIN pg_namespace n ON n.oid = c.relnamespace
              WHERE s.source = rel AND NOT {schema}.is_confined(s.reader) AND pg_has_role(c.relowner, 'USAGE') LOOP
      IF {schema}.is_generated(v.reader, rel, rel) THEN
        PERFORM {schema}.publish_table(v.nspname, v.relname, rel, v.consumer, v.version);
      ELSIF {schema}.tenant_condition(v.reader) IS NOT NULL THEN  -- it was rewritten by hand, and keeps its query
        EXECUTE format('%s SELECT * FROM (%s) own WHERE %s', v.replace, rtrim(pg_get_viewdef(v.reader), ';'), {schema}.tenant_condition(rel));
      END IF;
    END LOOP;
  END IF;
  FOR v IN SELECT polname FROM pg_policy WHERE polrelid = rel AND polname IN ('daybook_named', 'daybook_handlers', 'daybook_owner') LOOP
    EXECUTE format('DROP POLICY %I ON %s', v.polname, rel);
    IF v.polname = 'daybook_owner' THEN  -- it records that the application has not forced the policies itself
      EXECUTE format('ALTER TABLE %s NO FORCE ROW LEVEL SECURITY', rel);
    END IF;
  END LOOP;
END $function$;

-- Tenants: row-level security for read models, and a guard on the writes of their handlers.
--
-- Serves programs from version 4 on.
--
-- All functions have their caller's rights, and roles need no new grants.

-- The next two functions read the catalog. They are declared IMMUTABLE so that the planner reduces a policy to true or
-- to a comparison, and can use every index. PostgreSQL plans a statement again when the role changes, and when the
-- grants or policies of the table in the argument change.

-- Reports whether the role may read the states of the tenants, as Daybook's own reads and workers do.
CREATE FUNCTION {schema}.serves_tenants(tenants regclass) RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp AS $$ SELECT has_column_privilege(tenants, 'state', 'SELECT') $$;

-- Reports whether the application has given the table a permissive policy.
CREATE FUNCTION {schema}.has_own_policy(rel regclass) RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp AS $$
  SELECT EXISTS (SELECT FROM pg_policy WHERE polrelid = rel AND polpermissive AND polname <> 'daybook_rows') $$;

-- Limits other roles to the rows of the tenant in the setting daybook.tenant. That policy is restrictive, so no other
-- policy can widen it. PostgreSQL also needs a permissive one: daybook_rows, which gives way to the application's own.
CREATE FUNCTION {schema}.restrict_to_tenant(rel regclass) RETURNS void LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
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
END $$;
GRANT EXECUTE ON FUNCTION {schema}.serves_tenants, {schema}.has_own_policy, {schema}.restrict_to_tenant TO PUBLIC;

CREATE FUNCTION {schema}.refuse_other_tenant() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  RAISE EXCEPTION 'daybook: a handler or OnForget changed a row of another tenant in %: include the column tenant in its keys and conditions', TG_TABLE_NAME;
END $$;

-- Keeps a projection's handlers from changing other rows than those of the tenant in the setting daybook.handling.
-- A policy would not apply to workers that own the table.
CREATE FUNCTION {schema}.confine_handlers(rel regclass) RETURNS void LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
BEGIN
  IF EXISTS (SELECT FROM pg_trigger WHERE tgrelid = rel AND tgname = 'daybook_tenant') OR pg_partition_root(rel) <> rel THEN RETURN; END IF;
  EXECUTE format($t$CREATE TRIGGER daybook_tenant AFTER UPDATE OR DELETE ON %s FOR EACH ROW
    WHEN (OLD.tenant::text <> nullif(current_setting('daybook.handling', true), '')) EXECUTE FUNCTION {schema}.refuse_other_tenant()$t$, rel);
END $$;
GRANT EXECUTE ON FUNCTION {schema}.refuse_other_tenant, {schema}.confine_handlers TO PUBLIC;

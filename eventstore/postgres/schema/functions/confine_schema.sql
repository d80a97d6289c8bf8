-- Gives each table of the schema storage a confined view of the same name in the schema storage$, which precedes storage in
-- the search path of handlers. The views of Setup get a copy there, which reads those. All of them check their caller's
-- privileges on the tables, so they need no grants of their own. It takes no lock if there is nothing to do, and does nothing
-- unless the caller owns storage. It returns true if it has created the schema.
--
-- Other readers reach the views of Setup themselves, so each of those then gets the condition for the tables that it reads.
CREATE OR REPLACE FUNCTION {schema}.confine_schema(storage text)
 RETURNS boolean
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET lock_timeout TO '200ms'
AS $function$
DECLARE
  ns       pg_namespace := (SELECT n FROM pg_namespace n WHERE n.nspname = storage::name);
  confined text := quote_ident(storage || '$');
  created  boolean := to_regnamespace(confined) IS NULL;
  query    text;
  t        record;
BEGIN
  IF pg_has_role(ns.nspowner, 'USAGE') IS NOT TRUE THEN RETURN false; END IF;
  IF created THEN
    EXECUTE format('CREATE SCHEMA %s AUTHORIZATION %s', confined, ns.nspowner::regrole);
  END IF;
  IF NOT has_schema_privilege('public', to_regnamespace(confined)::oid, 'USAGE') THEN
    EXECUTE format('GRANT USAGE ON SCHEMA %s TO PUBLIC', confined);
  END IF;
  FOR t IN SELECT c.oid, c.relkind, format('%s.%I', confined, c.relname) AS name
             FROM pg_class c LEFT JOIN pg_class v ON v.relnamespace = to_regnamespace(confined) AND v.relname = c.relname
            WHERE c.relnamespace = ns.oid AND c.relkind IN ('r', 'p', 'f', 'm', 'v')
              AND (v.oid IS NULL OR NOT has_table_privilege('public', v.oid, 'SELECT')
                   OR v.relnatts < (SELECT count(*) FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped))
            ORDER BY c.relkind = 'v', c.oid LOOP
    IF t.relkind = 'v' THEN
      PERFORM set_config('search_path', format('pg_catalog, %I, pg_temp', storage), true);  -- the definition then omits that schema
      query := pg_get_viewdef(t.oid);
      PERFORM set_config('search_path', format('pg_catalog, %s, %I, pg_temp', confined, storage), true);
    ELSE
      query := format('SELECT * FROM %s WHERE ', t.oid::regclass) || {schema}.tenant_condition(t.oid);
    END IF;
    PERFORM {schema}.follow(format('CREATE OR REPLACE VIEW %1$s WITH (security_invoker = true) AS %2$s; ALTER VIEW %1$s OWNER TO %3$s;
                                    GRANT SELECT, INSERT, UPDATE, DELETE ON %1$s TO PUBLIC', t.name, query, ns.nspowner::regrole),
      format('%s cannot show handlers one tenant', t.name), 'change or drop what it reads');
  END LOOP;
  PERFORM set_config('search_path', format('pg_catalog, %I, pg_temp', storage), true);
  FOR t IN SELECT w.reader, w.replace, string_agg(format('%1$I AS NOT MATERIALIZED (SELECT * FROM %2$I.%1$I WHERE %3$s)',
                    c.relname, storage, {schema}.tenant_condition(c.oid)), ', ') AS tables
             FROM pg_class c, {schema}.views_on(c.oid) w JOIN pg_class v ON v.oid = w.reader AND v.relnamespace = ns.oid
            WHERE c.relnamespace = ns.oid AND c.relkind IN ('r', 'p', 'f', 'm') AND NOT {schema}.is_confined(w.reader)
            GROUP BY w.reader, w.replace LOOP
    PERFORM {schema}.follow(format('%s WITH %s SELECT * FROM (%s) own', t.replace, t.tables, rtrim(pg_get_viewdef(t.reader), ';')),
      format('%I.%s cannot show one tenant', storage, t.reader), 'change or drop it');
  END LOOP;
  RETURN created;
END $function$;

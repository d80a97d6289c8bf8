-- projection_ddl for a window. Its tables hold no initial rows, so the shadow is an empty copy of the version's schema.
CREATE OR REPLACE FUNCTION {schema}.window_ddl(home text, base text, ver integer, tables text[], op text, other integer)
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET lock_timeout TO '200ms'
AS $function$
DECLARE
  live   text := base || '_v' || ver;
  shadow text := live || '$next';
  ns     pg_namespace;
  t      record;
  role   text;
BEGIN
  PERFORM {schema}.projection_ddl(home, base, ver, tables, op, other);  -- checks the session's role
  IF op <> 'shadow' THEN
    RETURN;
  END IF;
  SELECT * INTO STRICT ns FROM pg_namespace WHERE nspname = live;
  EXECUTE format('CREATE SCHEMA %I AUTHORIZATION %s', shadow, ns.nspowner::regrole);
  FOR role IN SELECT CASE x.grantee WHEN 0 THEN 'PUBLIC' ELSE x.grantee::regrole::text END
                FROM aclexplode(ns.nspacl) x WHERE x.privilege_type = 'USAGE' LOOP
    EXECUTE format('GRANT USAGE ON SCHEMA %I TO %s', shadow, role);
  END LOOP;
  FOR t IN SELECT c.oid, c.relname, c.relowner, 'WITH (' || array_to_string(c.reloptions, ',') || ')' AS options
             FROM pg_class c WHERE c.relnamespace = ns.oid AND c.relkind = 'r' LOOP
    EXECUTE format('CREATE TABLE %1$I.%2$I (LIKE %3$s INCLUDING ALL) %4$s; ALTER TABLE %1$I.%2$I OWNER TO %5$s',
      shadow, t.relname, t.oid::regclass, t.options, t.relowner::regrole);
    PERFORM {schema}.copy_grants(t.oid, format('%I.%I', shadow, t.relname)::regclass);
  END LOOP;
END $function$;

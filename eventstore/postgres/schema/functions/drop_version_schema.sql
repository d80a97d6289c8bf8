-- Drops the schema of a handler projection's build and that of confine_schema, unless that would also drop an object of
-- another schema.
CREATE OR REPLACE FUNCTION {schema}.drop_version_schema(storage text)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
DECLARE
  ns        oid := to_regnamespace(quote_ident(storage));
  dependent text;
BEGIN
  IF right(storage, 1) <> '$' AND to_regnamespace(quote_ident(storage || '$')) IS NOT NULL THEN
    PERFORM {schema}.drop_version_schema(storage || '$');
  END IF;
  -- Rules, triggers and defaults have no schema of their own. Their address starts with that of their table.
  SELECT min(pg_describe_object(d.classid, d.objid, d.objsubid)) INTO dependent
    FROM (SELECT m.classid, m.objid FROM pg_depend m WHERE m.refclassid = 'pg_namespace'::regclass AND m.refobjid = ns
          UNION SELECT t.tableoid, t.oid FROM pg_type t WHERE t.typnamespace = ns) inside,
         LATERAL (SELECT * FROM pg_depend x WHERE x.refclassid = inside.classid AND x.refobjid = inside.objid AND x.deptype = 'n' OFFSET 0) d
   WHERE quote_ident(storage) <> coalesce((pg_identify_object(d.classid, d.objid, 0)).schema,
                                          quote_ident((pg_identify_object_as_address(d.classid, d.objid, 0)).object_names[1]));
  IF dependent IS NOT NULL THEN
    RAISE EXCEPTION 'daybook: % depends on schema %: remove that dependency', dependent, storage;
  END IF;
  EXECUTE format('DROP SCHEMA IF EXISTS %I CASCADE', storage);
END $function$;

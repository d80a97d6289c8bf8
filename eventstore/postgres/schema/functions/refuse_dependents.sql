-- Raises an error that names the objects, other than views, which depend on rel and belong neither to it nor to its storage.
CREATE OR REPLACE FUNCTION {schema}.refuse_dependents(rel regclass, storage text, problem text)
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
DECLARE
  own   text[] := (pg_identify_object_as_address('pg_class'::regclass, rel, 0)).object_names;
  names text;
BEGIN
  SELECT string_agg(DISTINCT regexp_replace(pg_describe_object(d.classid, d.objid, d.objsubid), '^rule _RETURN on ', ''), ', ') INTO names
    FROM pg_depend d, pg_identify_object_as_address(d.classid, d.objid, 0) a
   WHERE d.deptype = 'n' AND (d.refclassid = 'pg_class'::regclass AND d.refobjid = rel
                           OR d.refclassid = 'pg_type'::regclass AND d.refobjid = (SELECT reltype FROM pg_class WHERE oid = rel))
     AND a.object_names[1:2] <> own AND (a.object_names[1] = storage) IS NOT TRUE
     AND NOT EXISTS (SELECT FROM pg_rewrite r JOIN pg_class c ON c.oid = r.ev_class
                      WHERE d.classid = 'pg_rewrite'::regclass AND r.oid = d.objid AND c.relkind = 'v' AND r.rulename = '_RETURN');
  IF names IS NOT NULL THEN
    RAISE EXCEPTION 'daybook: % depends on %, %: drop it, and create it again after the switch', names, rel, problem;
  END IF;
END $function$;

-- The views that read rel, with the statement that replaces each up to its query.
CREATE OR REPLACE FUNCTION {schema}.views_on(rel regclass)
 RETURNS TABLE(reader regclass, replace text)
 LANGUAGE sql
 STABLE
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
  SELECT DISTINCT c.oid::regclass, format('CREATE OR REPLACE VIEW %s %s AS ', c.oid::regclass, 'WITH (' || array_to_string(c.reloptions, ',') || ')')
    FROM pg_depend d JOIN pg_rewrite r ON d.classid = 'pg_rewrite'::regclass AND r.oid = d.objid JOIN pg_class c ON c.oid = r.ev_class
   WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid = rel AND c.oid <> rel AND c.relkind = 'v' AND r.rulename = '_RETURN'
$function$;

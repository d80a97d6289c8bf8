-- Reports whether a view has the condition of tenant_condition.
CREATE OR REPLACE FUNCTION {schema}.is_confined(reader regclass)
 RETURNS boolean
 LANGUAGE sql
 STABLE
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
  SELECT EXISTS (SELECT FROM pg_rewrite r JOIN pg_depend d ON d.classid = r.tableoid AND d.objid = r.oid
                  WHERE r.ev_class = reader AND d.refclassid = 'pg_proc'::regclass AND d.refobjid = '{schema}.shows_tenant'::regproc)
$function$;

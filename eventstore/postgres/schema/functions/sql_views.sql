-- The SQL views of all projections, with the version and table that each reads. bypasses: it ignores row-level security.
CREATE OR REPLACE FUNCTION {schema}.sql_views()
 RETURNS TABLE(consumer text, version integer, reader regclass, source regclass, bypasses boolean, guarded boolean)
 LANGUAGE sql
 STABLE
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
AS $function$
  SELECT k.consumer, k.version, v.oid::regclass, t.oid::regclass,
         t.relrowsecurity AND NOT EXISTS (SELECT FROM pg_options_to_table(v.reloptions) o WHERE CASE o.option_name WHEN 'security_invoker' THEN o.option_value::boolean END),
         EXISTS (SELECT FROM pg_depend d WHERE d.classid = r.tableoid AND d.objid = r.oid AND d.refclassid = 'pg_proc'::regclass
                    AND d.refobjid = '{schema}.require_row_security'::regproc)
    FROM pg_class v JOIN pg_namespace home ON home.oid = v.relnamespace
    JOIN pg_rewrite r ON r.ev_class = v.oid AND r.rulename = '_RETURN'
    CROSS JOIN LATERAL (SELECT DISTINCT d.refobjid FROM pg_depend d WHERE d.classid = r.tableoid AND d.objid = r.oid AND d.refclassid = 'pg_class'::regclass) used
    JOIN pg_class t ON t.oid = used.refobjid AND t.oid <> v.oid JOIN pg_namespace ns ON ns.oid = t.relnamespace
    JOIN {schema}.consumers k ON concat(k.consumer, '_v', k.version) = CASE t.relname WHEN v.relname THEN ns.nspname ELSE t.relname END
   WHERE v.relkind = 'v' AND home.nspname NOT IN ('pg_catalog', 'information_schema') AND k.kind IN ('projection', 'inline')
     AND home.nspname = coalesce(substring(k.fingerprint FROM ' in schema (.*)$'), 'readmodels')
     AND CASE k.fingerprint WHEN 'handlers' THEN t.relname = v.relname ELSE v.relname = k.consumer AND ns.oid = home.oid END
$function$;

-- Whether statistics hold sampled values of the columns of rel. Without columns, it asks for all, and for the indexes
-- and statistics objects of rel. The result is NULL if rel may have statistics that the caller cannot see.
CREATE OR REPLACE FUNCTION {schema}.has_samples(rel regclass, columns text[])
 RETURNS boolean
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET plan_cache_mode TO 'force_generic_plan'
 SET jit TO 'off'
AS $function$
DECLARE
  t record;
BEGIN
  IF row_security_active(rel) OR NOT has_table_privilege(rel, 'SELECT') THEN
    RETURN (SELECT false FROM pg_class WHERE oid = rel AND reltuples < 0);
  END IF;
  FOR t IN SELECT c.oid, n.nspname, c.relname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
            WHERE c.oid = ANY (rel::oid || ARRAY(SELECT indexrelid FROM pg_index WHERE indrelid = rel AND indexprs IS NOT NULL AND columns IS NULL)) LOOP
    -- Before PostgreSQL 17, pg_stats does not show the bounds of ranges.
    PERFORM FROM pg_stats s WHERE s.schemaname = t.nspname AND s.tablename = t.relname AND (columns IS NULL OR s.attname = ANY (columns))
        AND (num_nonnulls(s.most_common_vals, s.histogram_bounds, s.most_common_elems) > 0 OR (
             SELECT y.typcategory = 'R' FROM pg_attribute a JOIN pg_type y ON y.oid = a.atttypid WHERE a.attrelid = t.oid AND a.attname = s.attname));
    IF NOT FOUND AND columns IS NULL AND EXISTS (SELECT FROM pg_statistic_ext WHERE stxrelid = t.oid) THEN
      PERFORM FROM pg_stats_ext s WHERE s.schemaname = t.nspname AND s.tablename = t.relname
       UNION ALL SELECT FROM pg_stats_ext_exprs s WHERE s.schemaname = t.nspname AND s.tablename = t.relname AND s.null_frac IS NOT NULL;
    END IF;
    IF FOUND THEN RETURN true; END IF;
  END LOOP;
  RETURN false;
END $function$;

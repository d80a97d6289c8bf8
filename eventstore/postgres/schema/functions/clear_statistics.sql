-- Deletes the statistics that has_samples asks for, as far as the caller may. A superuser may delete all. From
-- PostgreSQL 18 on, the owner may delete all but those of statistics objects.
CREATE OR REPLACE FUNCTION {schema}.clear_statistics(rel regclass, columns text[])
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
DECLARE
  relations CONSTANT oid[] := rel::oid || ARRAY(SELECT indexrelid FROM pg_index WHERE indrelid = rel AND indexprs IS NOT NULL AND columns IS NULL);
BEGIN
  IF has_table_privilege('pg_statistic', 'DELETE') THEN
    DELETE FROM pg_statistic s WHERE s.starelid = ANY (relations)
       AND (columns IS NULL OR s.staattnum IN (SELECT attnum FROM pg_attribute WHERE attrelid = rel AND attname = ANY (columns)));
    DELETE FROM pg_statistic_ext_data WHERE columns IS NULL AND stxoid IN (SELECT oid FROM pg_statistic_ext WHERE stxrelid = rel);
  ELSIF current_setting('server_version_num')::int >= 180000 THEN
    PERFORM pg_clear_attribute_stats(n.nspname::text, c.relname::text, a.attname::text, inherited)
       FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace JOIN pg_attribute a ON a.attrelid = c.oid, unnest('{f, t}'::boolean[]) inherited
      WHERE c.oid = ANY (relations) AND a.attnum > 0 AND NOT a.attisdropped AND (columns IS NULL OR a.attname = ANY (columns));
  END IF;
END $function$;

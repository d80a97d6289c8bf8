-- Replaces the statistics of the columns of rel, or of all, by those of its present rows. If rough is set, no plan
-- depends on the columns' values, and a small sample suffices. It returns NULL if the statistics hold no values, true
-- if it has replaced them, and false if some remain. Unless it returns NULL, the caller must commit at once.
CREATE OR REPLACE FUNCTION {schema}.renew_statistics(rel regclass, columns text[], rough boolean)
 RETURNS boolean
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET lock_timeout TO '5s'
 SET client_min_messages TO 'error'
AS $function$
DECLARE
  t        CONSTANT pg_class := (SELECT c FROM pg_class c WHERE c.oid = rel);
  target   CONSTANT text := current_setting('default_statistics_target');
  sampled  text[] := columns;
  analysis text;
BEGIN
  IF t.oid IS NULL THEN RETURN NULL; END IF;
  IF NOT pg_has_role(t.relowner, 'USAGE') THEN -- ANALYZE would only warn
    RETURN CASE WHEN {schema}.has_samples(rel, columns) IS NOT FALSE THEN false END;
  END IF;
  -- With a list of columns, ANALYZE leaves out the expressions on them.
  IF columns IS NOT NULL AND EXISTS (
    SELECT FROM pg_depend d JOIN pg_attribute a ON a.attrelid = rel AND a.attnum = d.refobjsubid
     WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid = rel AND a.attname = ANY (columns)
       AND (d.classid = 'pg_statistic_ext'::regclass
         OR d.classid = 'pg_class'::regclass AND t.relkind = 'r' AND (SELECT indexprs IS NOT NULL FROM pg_index WHERE indexrelid = d.objid)))
  THEN
    sampled := NULL;
    rough := false;
  END IF;

  -- A running ANALYZE may have sampled the old rows. The lock waits for it, or makes autovacuum give way.
  EXECUTE format('LOCK TABLE ONLY %s IN SHARE UPDATE EXCLUSIVE MODE', rel);
  IF NOT {schema}.has_samples(rel, sampled) THEN
    RAISE SQLSTATE '02000'; -- releases the lock
  END IF;
  PERFORM {schema}.clear_statistics(rel, sampled);
  IF rough AND t.relkind = 'p' AND NOT {schema}.has_samples(rel, sampled) THEN RETURN true; END IF;

  analysis := concat('ANALYZE ', CASE WHEN t.relkind = 'p' AND current_setting('server_version_num')::int >= 180000 THEN 'ONLY ' END, rel,
                     (SELECT ' (' || string_agg(quote_ident(c), ', ') || ')' FROM unnest(sampled) c));
  IF rough THEN
    PERFORM set_config('default_statistics_target', CASE t.relkind WHEN 'p' THEN '1' ELSE '10' END, true);
    EXECUTE analysis;
    PERFORM set_config('default_statistics_target', target, true);
  END IF;
  IF NOT rough OR (SELECT reltuples <= 0 FROM pg_class WHERE oid = rel) THEN
    EXECUTE analysis;
  END IF;
  IF (SELECT reltuples <= 0 FROM pg_class WHERE oid = rel) AND {schema}.has_samples(rel, sampled) IS NOT FALSE THEN
    IF NOT {schema}.analyze_empty(rel, analysis) THEN RETURN false; END IF;
  END IF;

  -- ANALYZE skips whatever has a statistics target of 0, and a partial index without sampled rows.
  RETURN {schema}.has_samples(rel, ARRAY(
           SELECT attname::text FROM pg_attribute WHERE attrelid = rel AND attstattarget = 0 AND (sampled IS NULL OR attname = ANY (sampled)))) IS NOT TRUE
     AND NOT EXISTS (
           SELECT FROM pg_index i JOIN pg_class x ON x.oid = i.indexrelid
            WHERE columns IS NULL AND i.indrelid = rel AND CASE WHEN i.indrelid = rel AND i.indexprs IS NOT NULL THEN {schema}.has_samples(x.oid, ARRAY(
                  SELECT attname::text FROM pg_attribute WHERE attrelid = x.oid AND (attstattarget = 0 OR x.reltuples <= 0))) END)
     AND NOT EXISTS (
           SELECT FROM pg_statistic_ext x JOIN pg_stats_ext s ON s.statistics_name = x.stxname AND s.tablename = t.relname
            WHERE sampled IS NULL AND x.stxrelid = rel AND (x.stxstattarget = 0 OR EXISTS (
                  SELECT FROM pg_attribute WHERE attrelid = rel AND attnum = ANY (x.stxkeys) AND attstattarget = 0)));
EXCEPTION
  WHEN SQLSTATE '02000' THEN RETURN NULL;
  WHEN OTHERS THEN -- the message can quote a row
    RAISE LOG 'daybook: the statistics of % were not renewed: SQLSTATE %', rel, SQLSTATE;
    RETURN false;
END $function$;

-- Nothing links an error text to a subject, so every completed erasure removes them all. As a trigger, this also covers
-- the erasures of older programs.
CREATE OR REPLACE FUNCTION {schema}.erase_reports()
 RETURNS trigger
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
BEGIN
  UPDATE {schema}.processes SET workers = {schema}.without_errors(workers, 'infinity'), erased_at = clock_timestamp()
   WHERE id IN (SELECT id FROM {schema}.processes ORDER BY id FOR NO KEY UPDATE);
  RETURN NULL;
END $function$;

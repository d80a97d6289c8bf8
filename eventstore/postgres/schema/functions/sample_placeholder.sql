-- Runs an ANALYZE statement, and deletes a row. The INSERT of that row calls it, because PostgreSQL checks no foreign
-- key of a row that is gone by the end of its statement.
CREATE OR REPLACE FUNCTION {schema}.sample_placeholder(analysis text, rel regclass, place tid)
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
BEGIN
  EXECUTE analysis;
  EXECUTE format('DELETE FROM ONLY %s WHERE ctid = $1 RETURNING ctid', rel) INTO STRICT place USING place;
END $function$;

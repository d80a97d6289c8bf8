-- For earlier releases, and for roles with their grants.
CREATE OR REPLACE FUNCTION {schema}.erase_copies(p_subject text)
 RETURNS void
 LANGUAGE sql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$ SELECT {schema}.erase_all_copies(ARRAY[p_subject]) $function$;

CREATE OR REPLACE FUNCTION {schema}.is_digest(entry text)
 RETURNS boolean
 LANGUAGE sql
 IMMUTABLE
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
  SELECT entry ~ '^[0-9a-f]{16}$'
$function$;

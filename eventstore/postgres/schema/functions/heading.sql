-- The start of a definition, which has the object's kind and name and no expression.
CREATE OR REPLACE FUNCTION {schema}.heading(definition text)
 RETURNS text
 LANGUAGE sql
 IMMUTABLE
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
  SELECT replace(coalesce(substring(definition FROM '^CREATE (?:CONSTRAINT )?\w+ \S+'), split_part(definition, '(', 1)), '"', '')
$function$;

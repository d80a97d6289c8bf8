CREATE OR REPLACE FUNCTION {schema}.has_needle(data bytea, needles bytea[])
 RETURNS boolean
 LANGUAGE sql
 IMMUTABLE
AS $function$
  SELECT EXISTS (SELECT FROM unnest(needles) n WHERE position(n IN data) > 0)
$function$;

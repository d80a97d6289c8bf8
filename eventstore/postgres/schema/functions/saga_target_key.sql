CREATE OR REPLACE FUNCTION {schema}.saga_target_key(key text, target text)
 RETURNS text
 LANGUAGE sql
 STABLE
AS $function$
  SELECT CASE WHEN s.tenants THEN {schema}.target_key(split_part($1, '/', 1) || '/' || $2) ELSE $2 END FROM {schema}.store s $function$;

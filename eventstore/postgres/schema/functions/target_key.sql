-- The key of a command for "tenant/target", and for a row of saga_commands. Without tenants, it is the target.
CREATE OR REPLACE FUNCTION {schema}.target_key(target text)
 RETURNS text
 LANGUAGE sql
 STABLE
AS $function$
  SELECT CASE WHEN s.tenants THEN regexp_replace($1, '^([^/]*/)(?:([^-]*)-)?', E'\\2-\\1') ELSE $1 END FROM {schema}.store s $function$;

-- Identifies the boundaries of one tag and one tenant. The tenant is '' in a store without tenants.
CREATE OR REPLACE FUNCTION {schema}.tag_scope(tag_name text, tenant text)
 RETURNS bigint
 LANGUAGE sql
 IMMUTABLE
AS $function$
  SELECT hashtextextended(tag_name || ' ' || tenant, 0) $function$;

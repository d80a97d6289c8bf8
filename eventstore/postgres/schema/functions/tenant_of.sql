-- The tenant in a stream ID or partition key of a store with tenants, or ''.
CREATE OR REPLACE FUNCTION {schema}.tenant_of(key text)
 RETURNS text
 LANGUAGE sql
 IMMUTABLE PARALLEL SAFE
AS $function$
  SELECT left(substr(key, strpos(key, '-') + 1), greatest(strpos(substr(key, strpos(key, '-') + 1), '/') - 1, 0)) $function$;

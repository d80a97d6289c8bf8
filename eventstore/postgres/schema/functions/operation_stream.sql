-- The stored ID of an operation's stream. With tenants, operations.stream has the short ID, which callers see.
CREATE OR REPLACE FUNCTION {schema}.operation_stream(scope text, stream text, has_tenants boolean)
 RETURNS text
 LANGUAGE sql
 IMMUTABLE
AS $function$
  SELECT CASE WHEN has_tenants THEN regexp_replace(stream, '-', '-' || split_part(scope, '/', 1) || '/') ELSE stream END
$function$;

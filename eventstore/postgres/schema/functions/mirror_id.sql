-- The ID under which a target stores a row. It must never change. The times in key are in UTC.
CREATE OR REPLACE FUNCTION {schema}.mirror_id(key jsonb)
 RETURNS uuid
 LANGUAGE sql
 STABLE
AS $function$
  SELECT encode(substr(sha256(convert_to(key::text, 'UTF8')), 1, 16), 'hex')::uuid $function$;

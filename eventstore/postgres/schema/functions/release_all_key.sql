CREATE OR REPLACE FUNCTION {schema}.release_all_key(name text, stream_id text)
 RETURNS bytea
 LANGUAGE sql
 STABLE
AS $function$
  SELECT substr(sha256(convert_to(name || ' ' || stream_id, 'UTF8')), 1, 16)
$function$;

CREATE OR REPLACE FUNCTION {schema}.without_result(reply bytea)
 RETURNS bytea
 LANGUAGE sql
 IMMUTABLE
AS $function$
  SELECT {schema}.redacted_field({schema}.redacted_field(reply, 'Result', decode('c400', 'hex')), 'ContentType', decode('a0', 'hex'))
$function$;

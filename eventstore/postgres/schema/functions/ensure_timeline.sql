-- Returns timeline_start, after recording a new timeline if there is one. Call it in a transaction of its own.
CREATE OR REPLACE FUNCTION {schema}.ensure_timeline()
 RETURNS bigint
 LANGUAGE sql
AS $function$
  SELECT {schema}.ensure_ranges(2) FROM {schema}.store s WHERE s.singleton AND {schema}.server_timeline() NOT IN (0, s.timeline);
  SELECT s.timeline_start FROM {schema}.store s WHERE s.singleton;
$function$;

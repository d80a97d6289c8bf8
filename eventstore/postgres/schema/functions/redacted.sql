-- Keeps only the prefixes that code parses.
CREATE OR REPLACE FUNCTION {schema}.redacted(t text)
 RETURNS text
 LANGUAGE sql
 IMMUTABLE
AS $function$
  SELECT CASE t WHEN '' THEN '' ELSE concat(
    substring(t FROM '^(failed|expired|refused|blocked|inline|the switch failed|what was kept for it failed|timer \S+ failed \d+ times)') || ': ',
    '[erased]') END
$function$;

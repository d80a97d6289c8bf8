-- The IDs of a tenant's streams are in these ranges, which exclude hi. The tenant '' has all streams except tombstones.
-- The query reads one index entry per category. "." follows "-", and "0" follows "/".
CREATE OR REPLACE FUNCTION {schema}.tenant_ranges(tenant text)
 RETURNS TABLE(lo text, hi text)
 LANGUAGE sql
 STABLE ROWS 10
AS $function$
  WITH RECURSIVE c(name) AS (
    SELECT split_part(min(stream_id), '-', 1) FROM {schema}.streams
    UNION ALL
    SELECT (SELECT split_part(min(s.stream_id), '-', 1) FROM {schema}.streams s WHERE s.stream_id >= c.name || '.') FROM c WHERE c.name IS NOT NULL)
  SELECT name || CASE tenant WHEN '' THEN '-' ELSE '-' || tenant || '/' END, name || CASE tenant WHEN '' THEN '.' ELSE '-' || tenant || '0' END
    FROM c WHERE name <> 'daybook_deletion' $function$;

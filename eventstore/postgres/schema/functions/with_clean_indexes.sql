-- The column outside for an update of a completed erasure. If that has noted no search index, the age of its row shows
-- whether an earlier release has overlooked one. An update changes that age, so this notes a file that no index has.
CREATE OR REPLACE FUNCTION {schema}.with_clean_indexes(outside text[], projections text[])
 RETURNS text[]
 LANGUAGE sql
 IMMUTABLE STRICT
AS $function$
  SELECT CASE WHEN projections = '{}' THEN outside ELSE array_remove(outside, 'index 0') || 'index 0'::text END
$function$;

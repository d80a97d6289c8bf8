-- Returns a list of remembered in those spellings, or NULL. A digest stays if it matches no object.
CREATE OR REPLACE FUNCTION {schema}.recalled(rel regclass, storage text, list text, spellings jsonb)
 RETURNS text[]
 LANGUAGE sql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
  SELECT ARRAY(SELECT coalesce(spellings ->> entry, entry) FROM unnest(entries) entry)
    FROM {schema}.remembered(rel, storage, list) entries WHERE entries IS NOT NULL
$function$;

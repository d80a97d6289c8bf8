-- Maps the digests that version 17 may have stored for a table's objects to their definitions. It parses nothing.
CREATE OR REPLACE FUNCTION {schema}.digest_spellings(rel regclass, storage text)
 RETURNS jsonb
 LANGUAGE sql
 STABLE
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
  SELECT jsonb_object_agg(former, a.definition) FROM {schema}.attachments(rel, storage, rel, storage) a, {schema}.former_digests(a.definition) former
$function$;

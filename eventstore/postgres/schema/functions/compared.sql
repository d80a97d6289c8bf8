-- Returns attachments in those spellings.
CREATE OR REPLACE FUNCTION {schema}.compared(rel regclass, storage text, target regclass, target_storage text, spellings jsonb)
 RETURNS TABLE(stage integer, kind text, name text, definition text, make text, undo text, original boolean, needed boolean)
 LANGUAGE sql
 STABLE
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
  SELECT a.stage, a.kind, a.name, coalesce(spellings ->> a.definition, a.definition), a.make, a.undo, a.original, a.needed
    FROM {schema}.attachments(rel, storage, target, target_storage) a
$function$;

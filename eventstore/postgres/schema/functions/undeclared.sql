CREATE OR REPLACE FUNCTION {schema}.undeclared(rel regclass, storage text, spellings jsonb)
 RETURNS TABLE(kind text, object text, definition text, make text)
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
DECLARE
  declared text[] := {schema}.recalled(rel, storage, 'declared', spellings);
  unstable text := '^CREATE RULE|\mSELECT\M|ARRAY\[\(| AND .* AND | OR .* OR |AT TIME ZONE|"[a-z_]+"|''::(date|time|interval|bytea|money|real|double)';
BEGIN
  IF (declared IS NULL OR EXISTS (SELECT FROM unnest(declared) entry WHERE {schema}.is_digest(entry))) AND NOT EXISTS (
       SELECT FROM pg_class t JOIN pg_class c ON c.relnamespace = t.relnamespace WHERE t.oid = rel AND (c.oid = rel AND c.relname = storage OR c.relname = '_clock')) THEN
    RETURN QUERY SELECT a.kind, a.kind || ' ' || a.name, a.definition, a.make FROM {schema}.compared(rel, storage, rel, storage, spellings) a
                  WHERE a.kind IN ('constraint', 'trigger', 'rule', 'policy') AND (declared IS NULL OR a.definition ~ unstable
                    AND {schema}.heading(a.definition) NOT IN (SELECT {schema}.heading(entry) FROM unnest(declared) entry));
  END IF;
END $function$;

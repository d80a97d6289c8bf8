-- Records which of these objects were made by hand, such as 'trigger audit'. The others count as those of Setup.
CREATE OR REPLACE FUNCTION {schema}.made_by_hand(rel regclass, objects text[])
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
DECLARE
  ns        pg_namespace := (SELECT n FROM pg_namespace n JOIN pg_class c ON c.relnamespace = n.oid WHERE c.oid = rel);
  missing   text;
  spellings jsonb;
  declared  text[];
  unknown   text[];
BEGIN
  IF NOT pg_has_role(ns.nspowner, 'USAGE') THEN
    RAISE EXCEPTION 'daybook: call made_by_hand as %, which owns the schema of %', ns.nspowner::regrole, rel USING ERRCODE = 'insufficient_privilege';
  END IF;
  SELECT string_agg(o, ', ') INTO missing FROM unnest(objects) o
   WHERE o NOT IN (SELECT kind || ' ' || name FROM {schema}.attachments(rel, ns.nspname, rel, ns.nspname));
  IF missing IS NOT NULL THEN
    RAISE EXCEPTION 'daybook: % has no %: write the kind and the name, such as ''trigger audit''', rel, missing;
  END IF;
  spellings := {schema}.digest_spellings(rel, ns.nspname);
  declared := {schema}.recalled(rel, ns.nspname, 'declared', spellings);
  unknown := ARRAY(SELECT definition FROM {schema}.undeclared(rel, ns.nspname, spellings));
  IF declared IS NULL OR unknown = '{}' THEN
    declared := ARRAY(SELECT definition FROM {schema}.attachments(rel, ns.nspname, rel, ns.nspname)
                       WHERE (original OR kind IN ('constraint', 'trigger', 'rule', 'policy')) AND kind || ' ' || name <> ALL (objects));
  ELSE
    declared := ARRAY(SELECT entry FROM unnest(declared || unknown) entry WHERE NOT {schema}.is_digest(entry) AND {schema}.heading(entry) NOT IN (
                        SELECT {schema}.heading(definition) FROM {schema}.attachments(rel, ns.nspname, rel, ns.nspname) WHERE kind || ' ' || name = ANY (objects)));
  END IF;
  PERFORM {schema}.remembered(rel, ns.nspname, 'declared', declared);
END $function$;

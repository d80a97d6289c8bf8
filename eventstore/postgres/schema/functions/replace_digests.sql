-- Replaces the digests in the lists of the caller's tables by definitions, before a restore can change the objects' text.
CREATE OR REPLACE FUNCTION {schema}.replace_digests()
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
AS $function$
DECLARE
  t record;
BEGIN
  FOR t IN SELECT c.oid::regclass AS rel, storage, list
             FROM {schema}.projection_versions v, concat(v.consumer, '_v', abs(v.version), CASE WHEN v.version < 0 THEN '$next' END) storage,
                  pg_namespace n JOIN pg_class c ON c.relnamespace = n.oid, unnest(ARRAY['declared', 'shared']) list
            WHERE n.nspname = (CASE WHEN v.tables IS NULL THEN v.home ELSE storage END)::name AND (v.tables IS NOT NULL OR c.relname = storage::name)
              AND c.relkind IN ('r', 'p') AND pg_has_role(c.relowner, 'USAGE') AND has_schema_privilege(n.oid, 'USAGE') LOOP
    CONTINUE WHEN NOT EXISTS (SELECT FROM unnest({schema}.remembered(t.rel, t.storage, t.list)) entry WHERE {schema}.is_digest(entry));
    PERFORM {schema}.remembered(t.rel, t.storage, t.list, {schema}.recalled(t.rel, t.storage, t.list, {schema}.digest_spellings(t.rel, t.storage)));
  END LOOP;
END $function$;

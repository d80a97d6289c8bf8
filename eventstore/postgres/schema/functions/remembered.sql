-- Returns a list of digests that is remembered for a table, or NULL. It first stores new_digests, if they are given.
--
--   declared  the objects that the table had after Setup. The others were made by hand.
--   shared    the objects that it had in common with another version when they were last compared
--
-- The lists end the comment on the version's schema, or on the index of a view's primary key. They are therefore renamed,
-- dumped and dropped with the table, and workers cannot change them.
CREATE OR REPLACE FUNCTION {schema}.remembered(rel regclass, storage text, list text, new_digests text[] DEFAULT NULL::text[])
 RETURNS text[]
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
DECLARE
  h     record;
  lists jsonb;
BEGIN
  SELECT 'SCHEMA ' || quote_ident(n.nspname) AS object, obj_description(n.oid, 'pg_namespace') AS comment, n.nspowner AS owner, list || ' ' || c.relname AS key
    INTO h FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = rel AND n.nspname = storage
  UNION ALL
  SELECT 'INDEX ' || i.indexrelid::regclass, obj_description(i.indexrelid, 'pg_class'), c.relowner, list
    FROM pg_class c JOIN pg_index i ON i.indrelid = c.oid AND i.indisprimary WHERE c.oid = rel AND c.relname = storage;
  lists := coalesce(substring(h.comment FROM '(?:^|\n)daybook (\{.*\})$'), '{}');
  IF new_digests IS NOT NULL AND pg_has_role(h.owner, 'USAGE') AND lists -> h.key IS DISTINCT FROM to_jsonb(new_digests) THEN
    EXECUTE format('COMMENT ON %s IS %L', h.object, concat_ws(chr(10),
      nullif(regexp_replace(h.comment, '(^|\n)daybook \{.*\}$', ''), ''), 'daybook ' || (lists || jsonb_build_object(h.key, new_digests))::text));
  END IF;
  RETURN coalesce(new_digests, CASE WHEN lists -> h.key IS NOT NULL THEN ARRAY(SELECT jsonb_array_elements_text(lists -> h.key)) END);
END $function$;

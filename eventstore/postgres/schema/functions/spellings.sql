-- Maps the definitions of two tables' objects, and the entries of their lists, to one spelling per meaning.
CREATE OR REPLACE FUNCTION {schema}.spellings(src regclass, src_storage text, dst regclass, dst_storage text)
 RETURNS jsonb
 LANGUAGE sql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
AS $function$
  WITH entries AS MATERIALIZED (
    SELECT DISTINCT ON (e.entry) e.entry, t.rel, t.storage
      FROM (VALUES (1, src, src_storage), (2, dst, dst_storage)) t(nth, rel, storage), LATERAL (
             SELECT definition FROM {schema}.attachments(t.rel, t.storage, t.rel, t.storage)
             UNION ALL SELECT unnest({schema}.remembered(t.rel, t.storage, 'declared') || {schema}.remembered(t.rel, t.storage, 'shared'))) e(entry)
     ORDER BY e.entry, t.nth),
  reprinted AS MATERIALIZED (
    SELECT entry, CASE WHEN namesakes > 1 THEN {schema}.reprint(rel, storage, entry, src) ELSE entry END AS printed
      FROM (SELECT *, count(*) OVER (PARTITION BY {schema}.heading(entry)) AS namesakes FROM entries WHERE NOT {schema}.is_digest(entry)) e),
  -- A new version of PostgreSQL quotes the names that have become keywords.
  chosen AS MATERIALIZED (
    SELECT entry, min(printed COLLATE "C") OVER (PARTITION BY regexp_replace(printed, '"([a-z_]+)"', '\1', 'g')) AS spelling FROM reprinted)
  SELECT jsonb_object_agg(entry, spelling) FROM (
    SELECT entry, spelling FROM chosen
    UNION ALL
    SELECT {schema}.former_digests(entry), spelling FROM chosen WHERE EXISTS (SELECT FROM entries WHERE {schema}.is_digest(entry))) pairs
$function$;

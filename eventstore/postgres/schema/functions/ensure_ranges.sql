-- Keeps room for `ahead` times range_size positions in front of the sequence; returns how many ranges it added. At the
-- default size, a new range is as large as all before it, up to 100 times that size. It runs with the rights of its
-- owner, so that a role without DDL rights can call it. Callers in several processes follow each other.
CREATE OR REPLACE FUNCTION {schema}.ensure_ranges(ahead integer)
 RETURNS integer
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
DECLARE
  size   bigint := (SELECT s.range_size FROM {schema}.store s);
  target bigint;
  top    bigint;
  span   bigint;
  added  int := 0;
BEGIN
  IF {schema}.sequence_target() IS NOT NULL THEN
    PERFORM pg_advisory_xact_lock(hashtextextended('daybook ranges {tag}', 0));
    PERFORM setval(i.sequence, i.used) FROM {schema}.lagging_identities() i;
    PERFORM setval('{schema}.log_position', {schema}.sequence_target());  -- does nothing for NULL
  END IF;
  PERFORM {schema}.start_timeline();
  target := coalesce(pg_sequence_last_value('{schema}.log_position'::regclass), 0) + 1 + least(greatest(ahead, 1), 128) * size;
  top := (SELECT max(r.next_position) FROM {schema}.ranges r);
  IF top >= target THEN RETURN 0; END IF;
  PERFORM pg_advisory_xact_lock(hashtextextended('daybook ranges {tag}', 0));
  top := coalesce((SELECT max(r.next_position) FROM {schema}.ranges r), 1);
  WHILE top < target LOOP
    span := CASE size WHEN 10000000 THEN least(greatest(top - 1, size), 100 * size) ELSE size END;
    CALL {schema}.add_range(top, top + span);
    top := top + span;
    added := added + 1;
  END LOOP;
  RETURN added;
END $function$;

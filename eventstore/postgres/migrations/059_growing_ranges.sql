-- New table partitions grow with the log. Appends lock the old ones only when they need them.
--
-- Serves programs from version 55 on.

-- Adds one range of positions to events and outbox. LIKE, CHECK and ATTACH take SHARE UPDATE EXCLUSIVE on the parents
-- and nothing stronger on anything in use, so it runs beside appends. Statement triggers of a parent do not fire for an
-- insert made directly into a range, so each range has its own.
CREATE OR REPLACE PROCEDURE {schema}.add_range(IN lo bigint, IN hi bigint)
 LANGUAGE plpgsql
AS $procedure$
DECLARE
  e text := format('events_%s', lo);
  o text := format('outbox_%s', lo);
BEGIN
  EXECUTE format('CREATE TABLE {schema}.%I (LIKE {schema}.events INCLUDING DEFAULTS INCLUDING CONSTRAINTS INCLUDING STORAGE)
    WITH (autovacuum_vacuum_insert_scale_factor = 0.05, autovacuum_analyze_scale_factor = 0.05)', e);
  EXECUTE format('ALTER TABLE {schema}.%I ADD PRIMARY KEY (position), ADD CONSTRAINT range CHECK (position >= %s AND position < %s)', e, lo, hi);
  EXECUTE format('CREATE UNIQUE INDEX %I ON {schema}.%I (stream_id, version)', e || '_stream_version', e);
  EXECUTE format('CREATE TRIGGER register BEFORE INSERT ON {schema}.%I FOR EACH STATEMENT EXECUTE FUNCTION {schema}.register_position()', e);
  EXECUTE format('CREATE TRIGGER refuse_change BEFORE UPDATE OR DELETE OR TRUNCATE ON {schema}.%I FOR EACH STATEMENT EXECUTE FUNCTION {schema}.refuse_change()', e);
  EXECUTE format('CREATE TABLE {schema}.%I (LIKE {schema}.outbox INCLUDING DEFAULTS INCLUDING CONSTRAINTS INCLUDING STORAGE)
    WITH (autovacuum_vacuum_insert_scale_factor = 0.05, autovacuum_analyze_scale_factor = 0.05)', o);
  IF hi - lo > 10000000 THEN
    -- It is truncated late, so vacuum must free its cleaned rows and their index entries, however long the backlog is.
    EXECUTE format('ALTER TABLE {schema}.%I SET (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 10000, vacuum_index_cleanup = on)', o);
  END IF;
  EXECUTE format('ALTER TABLE {schema}.%I ADD PRIMARY KEY (first_position, topic), ADD CONSTRAINT range CHECK (first_position >= %s AND first_position < %s)', o, lo, hi);
  EXECUTE format('CREATE INDEX ON {schema}.%I (partition, first_position)', o);
  EXECUTE format('CREATE TRIGGER register BEFORE INSERT ON {schema}.%I FOR EACH STATEMENT EXECUTE FUNCTION {schema}.register_position()', o);
  EXECUTE format('ALTER TABLE {schema}.events ATTACH PARTITION {schema}.%I FOR VALUES FROM (%s) TO (%s)', e, lo, hi);
  EXECUTE format('ALTER TABLE {schema}.outbox ATTACH PARTITION {schema}.%I FOR VALUES FROM (%s) TO (%s)', o, lo, hi);
  EXECUTE format('ALTER TABLE {schema}.%I DROP CONSTRAINT range', e);
  EXECUTE format('ALTER TABLE {schema}.%I DROP CONSTRAINT range', o);
  INSERT INTO {schema}.ranges (first_position, next_position) VALUES (lo, hi);
END $procedure$;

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

-- Whether a stream has this event above a position. Unlike a subquery, it locks table partitions only if it is called.
CREATE OR REPLACE FUNCTION {schema}.has_event(p_stream text, p_version bigint, p_above bigint, p_id uuid, p_type text)
 RETURNS boolean
 LANGUAGE plpgsql
 STABLE
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_custom_plan'
AS $function$
BEGIN
  RETURN EXISTS (SELECT FROM {schema}.events e
                  WHERE e.stream_id = p_stream AND e.version = p_version AND e.position > p_above AND e.id = p_id AND e.type = p_type);
END $function$;

-- The positions of the events from `lowest` on, by ID and stream. Unlike a subquery, it locks table partitions only if it
-- is called.
CREATE OR REPLACE FUNCTION {schema}.event_positions(lowest bigint)
 RETURNS jsonb
 LANGUAGE plpgsql
 STABLE
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_custom_plan'
AS $function$
BEGIN
  RETURN (SELECT jsonb_object_agg(e.id || e.stream_id, e.position) FROM {schema}.events e WHERE e.position >= lowest);
END $function$;

GRANT EXECUTE ON FUNCTION {schema}.has_event(text, bigint, bigint, uuid, text), {schema}.event_positions(bigint) TO PUBLIC;

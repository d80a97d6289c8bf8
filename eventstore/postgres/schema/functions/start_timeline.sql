-- Skips ahead if the server is on a new timeline. It needs the rights that ensure_ranges has.
--
-- It skips 10,000,000 positions per promotion, and 10,000 for each second since the last surviving commit, up to
-- 1,000,000,000 in all: a writer's lock holds 31 bits of its position (see register_position).
--
-- If the server seems to be a restore, and no promoted standby, it records a suspected loss.
CREATE OR REPLACE FUNCTION {schema}.start_timeline()
 RETURNS void
 LANGUAGE plpgsql
AS $function$
DECLARE
  found_on bigint := {schema}.server_timeline();
  s        record;
  survived bigint;
  cut_at   timestamptz;
  restored boolean;
  start    bigint;
  top      bigint;
BEGIN
  IF EXISTS (SELECT FROM {schema}.store x WHERE x.singleton AND found_on NOT IN (0, x.timeline)) THEN
    PERFORM pg_advisory_xact_lock(hashtextextended('daybook ranges {tag}', 0));
  END IF;
  SELECT x.timeline, x.timeline_start, x.range_size INTO s FROM {schema}.store x WHERE x.singleton;
  IF NOT FOUND OR found_on IN (0, s.timeline) THEN RETURN; END IF;

  survived := {schema}.log_end(0);
  BEGIN
    cut_at := pg_last_xact_replay_timestamp();  -- NULL if the server has restarted since its recovery
    -- A standby ran before the last commit that it replayed, whereas a restore starts after it.
    restored := NOT coalesce(cut_at >= pg_postmaster_start_time(), false);
  EXCEPTION WHEN object_not_in_prerequisite_state OR feature_not_supported OR insufficient_privilege OR undefined_function THEN
    cut_at := NULL;
  END;
  cut_at := coalesce(cut_at,
                     (SELECT e.recorded_at FROM {schema}.events e WHERE e.position = survived),
                     (SELECT max(o.recorded_at) FROM {schema}.outbox o WHERE o.first_position = survived));
  start := greatest(survived, s.timeline_start, pg_sequence_last_value('{schema}.log_position'::regclass))
           + least(1e9, 1e7 * greatest(found_on - s.timeline, 1) + 1e4 * greatest(extract(epoch FROM clock_timestamp() - cut_at), 0))::bigint;
  UPDATE {schema}.store x SET timeline = found_on, timeline_start = start, skipped = x.skipped || int8range(survived, start, '(]')
   WHERE x.singleton;
  IF restored THEN
    INSERT INTO {schema}.findings (program, wiring, kind, checked_at, list)
    VALUES ('', start::text, 'loss suspected', clock_timestamp(), '[]') ON CONFLICT DO NOTHING;
  END IF;
  top := (SELECT max(r.next_position) FROM {schema}.ranges r);
  IF top <= start + s.range_size THEN  -- one table partition spans the skipped positions, however small range_size is
    CALL {schema}.add_range(top, top + ((start + s.range_size - top) / s.range_size + 1) * s.range_size);
  END IF;
  PERFORM setval('{schema}.log_position', start);  -- last, because a rollback does not undo it
END $function$;

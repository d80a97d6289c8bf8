-- Positions are never used twice: not after a failover, and not when the sequence was left behind the log.
--
-- Serves programs from version 4 on.
--
-- A promoted server cannot know which positions its predecessor handed out, so the sequence skips ahead on every new
-- timeline. Writes are refused until it has. Roles need no new grant: the state is in tables that they already use.

-- The timeline that the server writes to. It is 0 on a standby and on services that hide the write-ahead log.
-- pg_control_checkpoint() would report the old timeline until the first checkpoint after a promotion.
CREATE FUNCTION {schema}.wal_timeline() RETURNS bigint LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN ('x' || left(pg_walfile_name('0/1'), 8))::bit(32)::bigint;
EXCEPTION WHEN object_not_in_prerequisite_state OR feature_not_supported OR insufficient_privilege OR undefined_function THEN
  RETURN 0;
END $$;

-- Running programs lock these two tables in either order. Waiting for one while holding the other could deadlock.
DO $$
DECLARE
  timeout text := current_setting('lock_timeout');
BEGIN
  PERFORM set_config('lock_timeout', '200ms', true);
  FOR attempt IN 1 .. 100 LOOP
    BEGIN
      LOCK TABLE {schema}.segments, {schema}.store;
      EXIT;
    EXCEPTION WHEN lock_not_available THEN
      IF attempt = 100 THEN RAISE; END IF;
      PERFORM pg_sleep(0.2);
    END;
  END LOOP;
  PERFORM set_config('lock_timeout', timeout, true);
END $$;

ALTER TABLE {schema}.segments ADD COLUMN timeline bigint NOT NULL DEFAULT {schema}.wal_timeline();  -- of the lease

ALTER TABLE {schema}.store
  ADD COLUMN timeline       bigint      NOT NULL DEFAULT {schema}.wal_timeline(),
  ADD COLUMN timeline_start bigint      NOT NULL DEFAULT 0,     -- positions of this timeline lie above
  ADD COLUMN skipped        int8range[] NOT NULL DEFAULT '{}';  -- per failover: from the end of the log to the new start

-- The highest stored position above `above`, or `above`. Planned with its value, it locks no older table partition.
CREATE FUNCTION {schema}.log_end(above bigint) RETURNS bigint LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_custom_plan AS $$
BEGIN
  RETURN greatest(above, (SELECT max(e.position) FROM {schema}.events e WHERE e.position > above),
                         (SELECT max(o.first_position) FROM {schema}.outbox o WHERE o.first_position > above));
END $$;

-- Whether a position that was once committed was lost in a failover. Commits are not in position order, so it can lie
-- below the skipped range. There, a missing row proves nothing once the outbox has been cleaned.
CREATE FUNCTION {schema}.position_lost(p bigint) RETURNS boolean LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_custom_plan AS $$
BEGIN
  RETURN EXISTS (SELECT FROM {schema}.store s
                  WHERE s.singleton AND p <= s.timeline_start AND (p > s.outbox_cleaned OR p <@ ANY (s.skipped)))
     AND NOT EXISTS (SELECT FROM {schema}.events e WHERE e.position = p)
     AND NOT EXISTS (SELECT FROM {schema}.outbox o WHERE o.first_position = p);
END $$;

-- The value that the position sequence must be moved to, or NULL if it is not behind.
CREATE FUNCTION {schema}.sequence_target() RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
  used bigint := greatest({schema}.log_end(coalesce(pg_sequence_last_value('{schema}.log_position'::regclass), 0)),
                          (SELECT s.timeline_start FROM {schema}.store s WHERE s.singleton));
BEGIN
  -- The sequence is read again after the rows: every visible row drew its position before.
  RETURN CASE WHEN used > coalesce(pg_sequence_last_value('{schema}.log_position'::regclass), 0) THEN used END;
END $$;

-- Identity columns whose sequence is behind their rows, as after logical replication. It scans their tables, and
-- omits sequences that the caller may not read.
CREATE FUNCTION {schema}.lagging_identities() RETURNS TABLE (sequence text, used bigint) LANGUAGE sql SET jit = off AS $$
  SELECT x.sequence, x.used
    FROM (VALUES (pg_get_serial_sequence('{schema}.letter_actions', 'action'), (SELECT max(a.action) FROM {schema}.letter_actions a)),
                 (pg_get_serial_sequence('{schema}.timers', 'id'), (SELECT max(t.id) FROM {schema}.timers t)),
                 (pg_get_serial_sequence('{schema}.saga_inputs', 'input'), (SELECT max(i.input) FROM {schema}.saga_inputs i))) AS x(sequence, used)
   WHERE CASE WHEN has_sequence_privilege(x.sequence, 'SELECT') THEN x.used > coalesce(pg_sequence_last_value(x.sequence::regclass), 0) END
$$;

-- Skips ahead if the server is on a new timeline. It needs the rights that ensure_ranges has.
--
-- It skips 10,000,000 positions per promotion, and 10,000 for each second since the last surviving commit, up to
-- 1,000,000,000 in all: a writer's lock holds 31 bits of its position (see register_position).
CREATE FUNCTION {schema}.start_timeline() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  found_on bigint := {schema}.wal_timeline();
  s        record;
  survived bigint;
  cut_at   timestamptz;
  start    bigint;
  top      bigint;
BEGIN
  IF EXISTS (SELECT FROM {schema}.store x WHERE x.singleton AND found_on NOT IN (0, x.timeline)) THEN
    PERFORM pg_advisory_xact_lock(hashtextextended('daybook ranges {tag}', 0));
  END IF;
  SELECT x.timeline, x.timeline_start, x.range_size INTO s FROM {schema}.store x WHERE x.singleton;
  IF NOT FOUND OR found_on IN (0, s.timeline) THEN RETURN; END IF;

  survived := {schema}.log_end(0);
  cut_at := coalesce(pg_last_xact_replay_timestamp(),  -- NULL if the server has restarted since its recovery
                     (SELECT e.recorded_at FROM {schema}.events e WHERE e.position = survived),
                     (SELECT max(o.recorded_at) FROM {schema}.outbox o WHERE o.first_position = survived));
  start := greatest(survived, s.timeline_start, pg_sequence_last_value('{schema}.log_position'::regclass))
           + least(1e9, 1e7 * greatest(found_on - s.timeline, 1) + 1e4 * greatest(extract(epoch FROM clock_timestamp() - cut_at), 0))::bigint;
  UPDATE {schema}.store x SET timeline = found_on, timeline_start = start, skipped = x.skipped || int8range(survived, start, '(]')
   WHERE x.singleton;
  top := (SELECT max(r.next_position) FROM {schema}.ranges r);
  IF top <= start + s.range_size THEN  -- one table partition spans the skipped positions, however small range_size is
    CALL {schema}.add_range(top, top + ((start + s.range_size - top) / s.range_size + 1) * s.range_size);
  END IF;
  PERFORM setval('{schema}.log_position', start);  -- last, because a rollback does not undo it
END $$;

-- As before, but it first makes the sequence safe to draw from.
CREATE OR REPLACE FUNCTION {schema}.ensure_ranges(ahead int) RETURNS int LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  size   bigint := (SELECT s.range_size FROM {schema}.store s);
  target bigint;
  top    bigint;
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
    CALL {schema}.add_range(top, top + size);
    top := top + size;
    added := added + 1;
  END LOOP;
  RETURN added;
END $$;

-- Returns timeline_start, after recording a new timeline if there is one. Call it in a transaction of its own.
CREATE FUNCTION {schema}.ensure_timeline() RETURNS bigint LANGUAGE sql AS $$
  SELECT {schema}.ensure_ranges(2) FROM {schema}.store s WHERE s.singleton AND {schema}.wal_timeline() NOT IN (0, s.timeline);
  SELECT s.timeline_start FROM {schema}.store s WHERE s.singleton;
$$;

-- Whether sequence_target is not NULL, for the append path. Planning log_end takes longer than an append, so this reads the
-- last row of each table partition that matters directly. It needs the rights of the tables' owner.
CREATE FUNCTION {schema}.sequence_behind() RETURNS boolean LANGUAGE plpgsql SET enable_sort = off AS $$
DECLARE
  drawn  bigint := coalesce(pg_sequence_last_value('{schema}.log_position'::regclass), 0);
  used   bigint := (SELECT s.timeline_start FROM {schema}.store s WHERE s.singleton);
  part   regclass;
  key    text;
  stored bigint;
BEGIN
  FOR part, key IN SELECT to_regclass('{schema}.' || t.prefix || r.first_position), t.key
                     FROM {schema}.ranges r, (VALUES ('events_', 'position'), ('outbox_', 'first_position')) AS t(prefix, key)
                    WHERE r.next_position > drawn + 1 LOOP
    IF pg_relation_size(part) > 0 THEN
      EXECUTE format('SELECT %I FROM %s ORDER BY 1 DESC LIMIT 1', key, part) INTO stored;
      used := greatest(used, stored);
    END IF;
  END LOOP;
  RETURN used > coalesce(pg_sequence_last_value('{schema}.log_position'::regclass), 0);  -- read again, as in sequence_target
END $$;

-- As before, but it refuses an unsafe sequence. The error has the form of a missing table partition, to which programs of
-- every version respond with ensure_ranges and a retry. A trigger cannot attach a partition to its own table.
--
-- The log is searched only when log_cnt is 0: after setval, RESTART or recovery, in a new sequence, and once in 33 values
-- otherwise. A refused writer draws nothing, so log_cnt stays 0 until the repair. The function has its owner's rights,
-- because a role that only enqueues may not read the log.
CREATE OR REPLACE FUNCTION {schema}.register_position() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
  locked   boolean;
  marked   text;
  recorded bigint;
  reserved bigint;
BEGIN
  IF coalesce(current_setting('daybook.registered_{tag}', true), '') <> '1' THEN
    SELECT s.timeline, q.log_cnt INTO recorded, reserved FROM {schema}.store s, {schema}.log_position q WHERE s.singleton;
    IF recorded <> nullif({schema}.wal_timeline(), 0) OR reserved = 0 AND {schema}.sequence_behind() THEN
      RAISE EXCEPTION 'daybook: the position sequence must be advanced after a failover, restore or copy'
        USING ERRCODE = 'check_violation', TABLE = TG_TABLE_NAME, HINT = 'Call ensure_ranges(2), then retry the transaction.';
    END IF;
    -- Assignments of expressions: PERFORM would start a query for each.
    locked := pg_advisory_xact_lock_shared(
      ((('{schema}.log_position'::regclass::oid::bigint + 2147483648) % 4294967296) - 2147483648)::int,
      (coalesce(pg_sequence_last_value('{schema}.log_position'::regclass), 0) & 2147483647)::int) IS NOT NULL;
    marked := set_config('daybook.registered_{tag}', '1', true);
  END IF;
  RETURN NULL;
END $$;

-- A lease ends with its timeline, because its owner may hold lost events in memory: renewals and commits find no row.
-- The next fencing token is a random distance away, so that it differs from those that were lost.
CREATE FUNCTION {schema}.fence_timeline() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  IF NEW.epoch = OLD.epoch THEN RETURN NULL; END IF;
  NEW.timeline := {schema}.wal_timeline();
  NEW.epoch := NEW.epoch + floor(random() * 1e12)::bigint;
  RETURN NEW;
END $$;
CREATE TRIGGER fence_timeline BEFORE UPDATE OF epoch, expires_at, committed_at ON {schema}.segments
  FOR EACH ROW WHEN (OLD.timeline <> nullif({schema}.wal_timeline(), 0)) EXECUTE FUNCTION {schema}.fence_timeline();

-- Stated for databases whose default privileges withhold it. These functions have their caller's rights.
GRANT EXECUTE ON FUNCTION {schema}.wal_timeline(), {schema}.log_end(bigint), {schema}.position_lost(bigint), {schema}.sequence_target(),
  {schema}.lagging_identities(), {schema}.ensure_timeline(), {schema}.start_timeline() TO PUBLIC;
REVOKE EXECUTE ON FUNCTION {schema}.register_position(), {schema}.sequence_behind() FROM PUBLIC;

-- The processes of earlier releases must stop before this migration, and the migrator refuses while one of them lives.
-- The triggers that restrained such processes therefore go, with the tables that only they used.
--
-- Serves programs from version 71 on.

DROP TRIGGER fence_backlogs ON {schema}.erasures;
DROP TRIGGER fence_backlogs ON {schema}.projection_checks;
DROP TRIGGER fence_backlogs ON {schema}.segments;
DROP TRIGGER IF EXISTS fence_backlogs ON {schema}.timers; -- only a store with tenants has it
DROP TRIGGER fence_older_dispatcher ON {schema}.segments;
DROP TRIGGER refuse_ignored_mirror ON {schema}.erasures;
DROP TRIGGER refuse_ignored_mirror ON {schema}.projection_versions;
DROP TRIGGER refuse_ignored_mirror ON {schema}.tenants;
DROP TRIGGER refuse_ignored_pause ON {schema}.command_types;
DROP TRIGGER refuse_import_beside_older ON {schema}.imports;
DROP TRIGGER refuse_older_programs ON {schema}.erasures;
DROP TRIGGER refuse_older_worker ON {schema}.placements;
DROP TRIGGER refuse_older_worker ON {schema}.segments;
DROP TRIGGER refuse_older_worker ON {schema}.timers;
DROP TRIGGER refuse_other_key ON {schema}.saga_commands;
DROP TRIGGER describe_older_move ON {schema}.placements;
DROP TRIGGER note_new_mirror ON {schema}.mirror_marks;

-- An offer only names a position. Its command is in the outbox or in queued_commands, where the next dispatcher finds it.
DROP TABLE {schema}.command_offers;
DROP TABLE {schema}.snapshots;
ALTER TABLE {schema}.processes DROP COLUMN knows_queue;

DROP FUNCTION {schema}.fence_backlogs(), {schema}.fence_older_dispatcher(), {schema}.refuse_ignored_mirror(), {schema}.refuse_ignored_pause(),
  {schema}.refuse_import_beside_older(), {schema}.refuse_older_programs(), {schema}.refuse_older_worker(), {schema}.refuse_other_key(),
  {schema}.describe_older_move(), {schema}.erase_copies(text),
  {schema}.commit_batch(text, int, int, bigint, bigint, bigint, bigint, text[], int[], bigint[], bigint[]);
-- Its triggers are on the tables of inline views, which another role may own.
DROP FUNCTION {schema}.guard_inline() CASCADE;

-- A move that a caller without a lease has left becomes one whose lease has ended. The phase says that it has begun.
UPDATE {schema}.placements SET worker = '', lease_until = clock_timestamp(), phase = coalesce(nullif(phase, ''), 'checking')
 WHERE sign IS NOT NULL AND target IS NOT NULL;
ALTER TABLE {schema}.placements DROP COLUMN sign;

-- A process that was frozen for so long that it counts as dead can wake after this migration. Each kind of its work needs
-- one of the following names, so its statements fail. Renaming rewrites no table, and costs current programs nothing.
-- Appends and imports:
ALTER TABLE {schema}.streams RENAME COLUMN last_event TO last_event_id;
-- Messages, queued commands and replies:
ALTER FUNCTION {schema}.admit_message(text, boolean) RENAME TO admits_message;
-- Reads of the log, the transactions of consumers and dispatchers, claims of commands and timers, and moves:
ALTER FUNCTION {schema}.wal_timeline() RENAME TO server_timeline;
-- Leases, and the sharing of segments:
ALTER TABLE {schema}.segments RENAME COLUMN settles_at TO restarts_settle_at;
ALTER TABLE {schema}.members RENAME COLUMN member TO owner;
-- The transactions of sagas:
ALTER TABLE {schema}.saga_names RENAME COLUMN cleaned TO cleaned_through;
-- Rebuilds, checks and switches of projections:
ALTER TABLE {schema}.projection_versions RENAME COLUMN key_rule TO partition_rule;
-- The search and the completion of erasures:
ALTER TABLE {schema}.erasures RENAME COLUMN scanned_tags TO tags_at_scan;
-- The calls of mirrors:
ALTER FUNCTION {schema}.due_marks(text, text, text, boolean, int) RENAME TO next_marks;

-- A process that wakes looks for mirrors only if this row says so, and nothing maintains the row any more.
UPDATE {schema}.migrations SET serves = 64 WHERE version = 64;
ALTER FUNCTION {schema}.note_mirrors() RENAME TO note_removed_mirror;

-- Lets a role without DDL rights remove a mirror. The trigger fires during logical replication too.
CREATE OR REPLACE FUNCTION {schema}.note_removed_mirror() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  PERFORM {schema}.detach_mirror(OLD.mirror);
  RETURN NULL;
END $$;

-- Reports whether to store an outbox message, or refuses it as check_tenant refuses an event. A message that continues
-- accepted work shares its transaction with other tenants, so it is never refused. It is dropped if its tenant is deleted.
CREATE OR REPLACE FUNCTION {schema}.admits_message(tenant text, accepted boolean)
 RETURNS boolean
 LANGUAGE plpgsql
AS $function$
DECLARE
  state text := {schema}.tenant_state(tenant);
BEGIN
  IF state IN ('active', 'draining') THEN RETURN true; END IF;
  IF accepted THEN RETURN state IS NULL OR state NOT IN ('deleting', 'deleted'); END IF;
  RETURN {schema}.refuse_tenant(tenant, state);
END $function$;

-- The next marks of one state. The tenants take turns, from the one after p_after. Each gives its oldest marks, or its newest.
CREATE OR REPLACE FUNCTION {schema}.next_marks(p_mirror text, p_state text, p_after text, p_newest boolean, p_most integer)
 RETURNS SETOF {schema}.mirror_marks
 LANGUAGE plpgsql
 STABLE ROWS 100
 SET plan_cache_mode TO 'force_generic_plan'
 SET enable_seqscan TO 'off'
 SET enable_bitmapscan TO 'off'
 SET enable_sort TO 'off'
 SET jit TO 'off'
AS $function$
DECLARE
  owner   text COLLATE "C" := p_after;
  wrapped boolean := false;
  n       int;
BEGIN
  WHILE p_most > 0 LOOP
    owner := (SELECT m.tenant FROM {schema}.mirror_marks m
               WHERE m.mirror = p_mirror AND m.state = p_state AND m.state <> 'mirror' AND m.tenant > owner ORDER BY 1 LIMIT 1);
    IF owner IS NULL AND NOT wrapped THEN
      wrapped := true;
      owner := (SELECT m.tenant FROM {schema}.mirror_marks m WHERE m.mirror = p_mirror AND m.state = p_state AND m.state <> 'mirror' ORDER BY 1 LIMIT 1);
    END IF;
    EXIT WHEN owner IS NULL OR wrapped AND owner > p_after;
    CONTINUE WHEN EXISTS (SELECT FROM {schema}.unmirrored_tenants() t WHERE t = owner);
    IF p_newest THEN
      RETURN QUERY SELECT * FROM {schema}.mirror_marks m
        WHERE m.mirror = p_mirror AND m.state = p_state AND m.state <> 'mirror' AND m.tenant = owner ORDER BY m.queued_at DESC LIMIT p_most;
    ELSE
      RETURN QUERY SELECT * FROM {schema}.mirror_marks m
        WHERE m.mirror = p_mirror AND m.state = p_state AND m.state <> 'mirror' AND m.tenant = owner ORDER BY m.queued_at LIMIT p_most;
    END IF;
    GET DIAGNOSTICS n = ROW_COUNT;
    p_most := p_most - n;
  END LOOP;
END $function$;

-- The timeline that the server writes to. It is 0 on a standby and on services that hide the write-ahead log.
-- pg_control_checkpoint() would report the old timeline until the first checkpoint after a promotion.
CREATE OR REPLACE FUNCTION {schema}.server_timeline()
 RETURNS bigint
 LANGUAGE plpgsql
 STABLE
AS $function$
BEGIN
  RETURN ('x' || left(pg_walfile_name('0/1'), 8))::bit(32)::bigint;
EXCEPTION WHEN object_not_in_prerequisite_state OR feature_not_supported OR insufficient_privilege OR undefined_function THEN
  RETURN 0;
END $function$;

-- Returns timeline_start, after recording a new timeline if there is one. Call it in a transaction of its own.
CREATE OR REPLACE FUNCTION {schema}.ensure_timeline()
 RETURNS bigint
 LANGUAGE sql
AS $function$
  SELECT {schema}.ensure_ranges(2) FROM {schema}.store s WHERE s.singleton AND {schema}.server_timeline() NOT IN (0, s.timeline);
  SELECT s.timeline_start FROM {schema}.store s WHERE s.singleton;
$function$;

-- A lease ends with its timeline, because its owner may hold lost events in memory: renewals and commits find no row.
-- The next fencing token is a random distance away, so that it differs from those that were lost.
CREATE OR REPLACE FUNCTION {schema}.fence_timeline()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
BEGIN
  IF NEW.epoch = OLD.epoch THEN RETURN NULL; END IF;
  NEW.timeline := {schema}.server_timeline();
  NEW.epoch := NEW.epoch + floor(random() * 1e12)::bigint;
  RETURN NEW;
END $function$;

-- A writer registers "I will write somewhere above X" before it draws its first position; readers stay at or below the
-- lowest X. Once per transaction; the settings are undone with a savepoint exactly as the lock is.
CREATE OR REPLACE FUNCTION {schema}.register_position()
 RETURNS trigger
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
AS $function$
DECLARE
  locked   boolean;
  marked   text;
  recorded bigint;
  reserved bigint;
  above    bigint;
  caches   boolean;
BEGIN
  IF coalesce(current_setting('daybook.registered_{tag}', true), '') <> '1' THEN
    SELECT s.timeline, q.log_cnt, (SELECT seqcache > 1 FROM pg_sequence WHERE seqrelid = '{schema}.log_position'::regclass)
      INTO recorded, reserved, caches FROM {schema}.store s, {schema}.log_position q WHERE s.singleton;
    IF caches THEN
      marked := set_config('daybook.caches_{tag}', '1', true);
    END IF;
    IF recorded <> nullif({schema}.server_timeline(), 0) OR reserved = 0 AND {schema}.sequence_behind() THEN
      RAISE EXCEPTION 'daybook: the position sequence must be advanced after a failover, restore or copy'
        USING ERRCODE = 'check_violation', TABLE = TG_TABLE_NAME, HINT = 'Call ensure_ranges(2), then retry the transaction.';
    END IF;
    -- Assignments of expressions: PERFORM would start a query for each.
    above := coalesce(pg_sequence_last_value('{schema}.log_position'::regclass), 0);
    locked := pg_advisory_xact_lock_shared(
      ((('{schema}.log_position'::regclass::oid::bigint + 2147483648) % 4294967296) - 2147483648)::int,
      (above & 2147483647)::int) IS NOT NULL;
    marked := set_config('daybook.registered_{tag}', '1', true) || set_config('daybook.above_{tag}', above::text, true);
  END IF;
  -- A position that this session has cached could be lower than that of the stream's previous event.
  IF current_setting('daybook.caches_{tag}', true) = '1' THEN
    DISCARD SEQUENCES;
  END IF;
  RETURN NULL;
END $function$;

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

-- A number that changes whenever a tenant's events with a tag may have changed at or below the safe head. It uses the
-- snapshot of the calling statement. It is NULL on a standby, and if the server refuses one of its sources.
CREATE OR REPLACE FUNCTION {schema}.tag_stamp(tag_name text, tenant text)
 RETURNS bigint
 LANGUAGE plpgsql
 STABLE
AS $function$
BEGIN
  RETURN (SELECT hashtextextended(format('%s/%s/%s/%s/%s/%s/%s/%s/%s',
           -- Restores and failovers. A crash of one backend leaves the start time as it is, but resets the statistics.
           s.epoch, {schema}.server_timeline(), (SELECT d.oid FROM pg_database d WHERE d.datname = current_database()),
           pg_relation_filenode('{schema}.event_tags'::regclass),
           extract(epoch FROM pg_postmaster_start_time()), extract(epoch FROM pg_stat_get_bgwriter_stat_reset_time()),
           -- Erasures and deletions.
           ARRAY(SELECT r.id FROM {schema}.tag_removals r WHERE r.scope = {schema}.tag_scope(tag_name, tenant) ORDER BY r.id),
           -- Each batch of the backfill updates these rows, and an arriving tenant is tagged before its state changes.
           ARRAY(SELECT y.xmin FROM {schema}.tagged_types y WHERE y.name = tag_name ORDER BY y.type),
           (SELECT t.xmin FROM {schema}.tenants t WHERE t.name = tenant)), 0)
    FROM {schema}.store s WHERE s.singleton AND NOT pg_is_in_recovery());
EXCEPTION WHEN object_not_in_prerequisite_state OR feature_not_supported OR insufficient_privilege OR undefined_function THEN
  RETURN NULL;
END $function$;

-- Removes the events of streams that are being deleted, and their copies in the store. It is the only way to delete an
-- event. A second call removes the copies that were written meanwhile.
CREATE OR REPLACE FUNCTION {schema}.delete_streams(p_streams text[])
 RETURNS void
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_custom_plan'
AS $function$
DECLARE
  targets  CONSTANT text[] := p_streams || ARRAY(SELECT {schema}.target_key(substr(s, strpos(s, '-') + 1)) FROM unnest(p_streams) s);
  has_tenants CONSTANT boolean := (SELECT s.tenants FROM {schema}.store s);
  stream   text;
  emptied  text[];
  commands text[];
  own_keys jsonb;
  -- The tenants whose rows are read by index, or NULL for all rows; see erase_all_copies.
  owners   CONSTANT text[] := (SELECT array_agg(DISTINCT {schema}.tenant_of(s)) FROM unnest(p_streams) s, {schema}.store x WHERE x.tenants
                               HAVING count(DISTINCT {schema}.tenant_of(s)) <= 16);
  owner    text;
BEGIN
  FOR stream IN SELECT s FROM unnest(p_streams) s WHERE NOT EXISTS (
    SELECT FROM {schema}.erasures e, {schema}.streams t
     WHERE e.subject = {schema}.deletion_subject(s) AND t.stream_id = s AND t.closed
       AND (e.completed_at IS NULL OR has_tenants AND e.statistics_kept IS NULL))  -- before schema 63, it has missed queued commands
  LOOP
    RAISE 'stream % is not being deleted: use `daybook stream delete`', quote_literal(stream);
  END LOOP;

  DELETE FROM {schema}.projection_pending p WHERE p.position IN (SELECT e.position FROM {schema}.events e WHERE e.stream_id = ANY (p_streams));
  PERFORM set_config('daybook.deleting_{tag}', '1', true);
  WITH gone AS (DELETE FROM {schema}.events e WHERE e.stream_id = ANY (p_streams) RETURNING e.position, e.id, e.stream_id, e.type, e.headers),
  noted AS (
    INSERT INTO {schema}.deleted_events (position, id, stream_id, types)
    SELECT position, id, stream_id, type || string_to_array(split_part(split_part(encode(headers, 'escape'), '(' || type || '<', 2), ')', 1), ',') FROM gone)
  SELECT array_agg(DISTINCT stream_id) INTO emptied FROM gone;
  PERFORM set_config('daybook.deleting_{tag}', '', true), {schema}.require_history(); -- a detached table partition may hide events

  DELETE FROM {schema}.event_tags t WHERE t.position = ANY (ARRAY(SELECT d.position FROM {schema}.deleted_events d WHERE d.stream_id = ANY (p_streams)));
  -- An early event has run 0, and its position as its number.
  DELETE FROM {schema}.saga_inputs i
   WHERE i.run = 0 AND i.saga = ANY (ARRAY(SELECT n.saga FROM {schema}.saga_names n))
     AND i.input = ANY (ARRAY(SELECT d.position FROM {schema}.deleted_events d WHERE d.stream_id = ANY (p_streams)));
  DELETE FROM {schema}.stream_snapshots WHERE stream_id = ANY (p_streams);

  -- A deletion does not wait for a build that is not active, which may therefore have failed at one of the events.
  UPDATE {schema}.consumers c SET reason = '[erased]' FROM {schema}.projection_versions v
   WHERE (v.consumer, v.version) = (c.consumer, c.version) AND v.role <> 'active' AND c.state = 'stopped';
  UPDATE {schema}.projection_versions SET problem = {schema}.redacted(problem)
   WHERE problem ~ '^(blocked|inline|the switch failed): ' AND problem <> 'inline: waiting for a process with newer code';
  UPDATE {schema}.projection_checks SET report = NULL, repair_key = NULL, error = 'a stream was deleted meanwhile: try again' WHERE ended_at IS NOT NULL;

  -- A mapped message has only the partition key of its stream. These are the keys that no remaining stream uses, each
  -- with the position that its consumers have passed.
  SELECT jsonb_object_agg(k.key, e.number ORDER BY e.number) INTO own_keys
    FROM {schema}.streams s JOIN {schema}.erasures e ON e.subject = {schema}.deletion_subject(s.stream_id),
         LATERAL (SELECT coalesce(nullif(s.partition_key, ''), s.stream_id) AS key) k
   WHERE s.stream_id = ANY (p_streams) AND NOT EXISTS (
         SELECT FROM {schema}.streams t WHERE (t.partition_key = k.key AND t.partition_key <> '' OR t.stream_id = k.key AND t.partition_key = '')
            AND t.version > 0 AND NOT {schema}.is_deleted(t.stream_id));

  -- Results and refusals may quote the state. The keys stay, so that a duplicate is still recognized.
  FOREACH owner IN ARRAY coalesce(owners, '{NULL}') LOOP
    WITH cleared AS (
      UPDATE {schema}.outcomes o SET result = '', content_type = '', reason = {schema}.redacted(o.reason)
       WHERE (owner IS NULL OR o.scope >= owner || '/' AND o.scope < owner || '0') AND o.streams && p_streams RETURNING o.key),
    finished AS (
      UPDATE {schema}.operations o SET result = '', content_type = '', note = '', reason = {schema}.redacted(o.reason), revision = o.revision + 1
       WHERE (owner IS NULL OR o.scope >= owner || '/' AND o.scope < owner || '0')
         AND o.finished_at IS NOT NULL AND ({schema}.operation_stream(o.scope, o.stream, has_tenants) = ANY (p_streams) OR o.id::text IN (SELECT key FROM cleared)
          OR o.stream = '' AND o.state <> 'done' AND o.id IN (
             SELECT c.id FROM {schema}.outbox c WHERE c.data IS NOT NULL AND (owner IS NULL OR c.tenant IN ('', owner)) AND c.topic = 'commands' AND c.key = ANY (targets)
             UNION ALL SELECT q.id FROM {schema}.queued_commands q WHERE q.key = ANY (targets)))
      RETURNING o.id)
    SELECT commands || array_agg(id::text) INTO commands FROM finished;
  END LOOP;
  UPDATE {schema}.outbox o SET data = {schema}.without_result({schema}.redacted_field(o.data, 'Reason'))
   WHERE commands IS NOT NULL AND o.data IS NOT NULL AND (owners IS NULL OR o.tenant = ANY (owners || ''::text))
     AND o.type = 'daybook.command.reply' AND o.causation_id = ANY (commands);

  -- A row that refers to events has the position of its first one.
  DELETE FROM {schema}.outbox o
   WHERE o.first_position = ANY (ARRAY(SELECT d.position FROM {schema}.deleted_events d WHERE d.stream_id = ANY (p_streams))) AND o.stream_id = ANY (p_streams);
  WITH ids AS MATERIALIZED (SELECT d.id FROM {schema}.deleted_events d WHERE d.stream_id = ANY (p_streams)),
  messages AS (
    DELETE FROM {schema}.outbox o
     WHERE o.data IS NOT NULL AND (owners IS NULL OR o.tenant = ANY (owners || ''::text))
       AND (o.id IN (TABLE ids) OR CASE WHEN o.topic = 'commands' THEN o.id::text = ANY (commands)
           ELSE o.type <> 'daybook.command.reply' AND o.first_position <= (own_keys ->> o.key)::bigint END)),
  queued AS (DELETE FROM {schema}.held h WHERE h.id IN (TABLE ids))
  DELETE FROM {schema}.letters l
   WHERE l.id IN (TABLE ids) OR l.closed_at IS NOT NULL AND (l.id::text = ANY (commands) OR l.type = 'daybook.command.reply' AND l.causation_id = ANY (commands)
      OR l.stream_id = '' AND l.position <= (own_keys ->> l.sequence)::bigint);

  -- The tombstone keeps the end of the log from falling. It comes last, because it holds back readers until the commit.
  IF emptied IS NOT NULL THEN
    stream := 'daybook_deletion-' || gen_random_uuid();
    WITH head AS (
      INSERT INTO {schema}.streams (stream_id, version, partition, floor_position)
      SELECT stream, 1, {schema}.partition_of(stream, x.partitions), {schema}.log_end(0) FROM {schema}.store x RETURNING partition)
    INSERT INTO {schema}.events (version, id, partition, stream_id, type, content_type, data)
    SELECT 1, gen_random_uuid(), head.partition, stream, 'daybook.deletion', 'application/json',
           convert_to(jsonb_build_object('streams', CASE WHEN (SELECT tenants FROM {schema}.store) THEN '{}' ELSE emptied END)::text, 'UTF8') FROM head;
  END IF;
END $function$;

-- Removes a batch of a tenant's 'copies' or 'streams', and reports whether that part is done. The part 'texts' redacts the
-- tables that all tenants share, 'state' records the result, and 'end' does both.
-- Streams shrink from their end, so the store is consistent after every batch.
CREATE OR REPLACE FUNCTION {schema}.remove_tenant(p_stream text, p_part text)
 RETURNS boolean
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_custom_plan'
AS $function$
<<removing>>
DECLARE
  most     CONSTANT int := 10000;
  owner    CONSTANT text := split_part(p_stream, ' ', 2);
  mention  CONSTANT text := owner || '/';
  no_id    CONSTANT uuid := repeat('0', 32);
  top      CONSTANT bigint := {schema}.log_end(0);
  done     boolean := true;
  category text;
  batch    text[] := '{}';
  gone     bigint[];
  place    record;
  n        bigint;
BEGIN
  PERFORM FROM {schema}.tenants t, {schema}.erasures e
    WHERE t.name = owner AND t.state IN ('deleting', 'left') AND e.subject = {schema}.deletion_subject(p_stream) AND e.completed_at IS NULL FOR SHARE OF t;
  IF NOT FOUND THEN RAISE 'tenant % is not being deleted: use `daybook tenant delete`', quote_literal(owner); END IF;

  -- Waiting commands are removed in small batches of their own, because all dispatchers wait for the lock of their table.
  IF p_part = 'copies' AND (EXISTS (SELECT FROM {schema}.queued_commands q WHERE q.owner = removing.owner)
                         OR EXISTS (SELECT FROM {schema}.command_lanes l WHERE l.owner = removing.owner)) THEN
    PERFORM pg_advisory_xact_lock(hashtextextended('daybook queue ' || '{schema}.queued_commands'::regclass::oid, 0));
    DELETE FROM {schema}.queued_commands WHERE position = ANY (ARRAY(
      SELECT q.position FROM {schema}.queued_commands q WHERE q.owner = removing.owner LIMIT most / 5));
    DELETE FROM {schema}.command_lanes l WHERE l.owner = removing.owner;
    RETURN false;

  ELSIF p_part = 'copies' THEN
    WITH messages AS (
      DELETE FROM {schema}.outbox o WHERE (o.first_position, o.topic) IN (
        SELECT x.first_position, x.topic FROM {schema}.outbox x WHERE x.topic <> 'commands' AND {schema}.tenant_of(x.key) = owner LIMIT most) RETURNING o.*)
    SELECT count(*) < most, array_agg(m.first_position) FILTER (WHERE m.data IS NOT NULL) INTO done, gone FROM messages m;
    FOR place IN VALUES ('outcomes', $s$scope >= $1 || '/' AND scope < $1 || '0'$s$),
      ('stream_snapshots', '{schema}.tenant_of(stream_id) = $1')
    LOOP
      EXECUTE format('DELETE FROM {schema}.%1$I WHERE (tableoid, ctid) IN (SELECT tableoid, ctid FROM {schema}.%1$I WHERE %2$s LIMIT $2)',
        place.column1, place.column2) USING owner, most;
      GET DIAGNOSTICS n = ROW_COUNT;
      done := done AND n < most;
    END LOOP;
    -- Tokens and checkpoints may name the positions of messages too.
    INSERT INTO {schema}.deleted_events SELECT p, no_id, 'daybook_deletion-messages', '{}' FROM (
      SELECT unnest(gone) UNION ALL SELECT o.first_position FROM {schema}.outbox o WHERE done AND o.tenant = owner AND o.data IS NOT NULL) m(p) ON CONFLICT DO NOTHING;
    PERFORM {schema}.purge_tenant_sagas(owner), {schema}.purge_tenant_commands(owner) WHERE done;

  ELSIF p_part = 'streams' THEN
    -- The tenant's streams of one category are adjacent in the primary key.
    category := (SELECT split_part(min(s.stream_id), '-', 1) FROM {schema}.streams s);
    WHILE category IS NOT NULL AND cardinality(batch) < most / 10 LOOP
      batch := batch || ARRAY(SELECT s.stream_id FROM {schema}.streams s
        WHERE s.stream_id >= category || '-' || mention AND s.stream_id < category || '-' || owner || '0' ORDER BY 1 LIMIT most / 10 - cardinality(batch));
      category := (SELECT split_part(min(s.stream_id), '-', 1) FROM {schema}.streams s WHERE s.stream_id >= category || '.');
    END LOOP;
    gone := ARRAY(SELECT e.position FROM unnest(batch) s, LATERAL (
      SELECT x.position FROM {schema}.events x WHERE x.stream_id = s ORDER BY x.version DESC LIMIT most) e LIMIT most);
    PERFORM set_config('daybook.deleting_{tag}', '1', true);
    WITH removed AS (DELETE FROM {schema}.events e WHERE e.position = ANY (gone) RETURNING e.position, e.stream_id, e.version, e.type, e.headers),
    noted AS (
      INSERT INTO {schema}.deleted_events (position, id, stream_id, types)
      SELECT position, no_id, p_stream, type || string_to_array(split_part(split_part(encode(headers, 'escape'), '(' || type || '<', 2), ')', 1), ',') FROM removed)
    UPDATE {schema}.streams s SET version = r.version - 1
      FROM (SELECT stream_id, min(version) AS version FROM removed GROUP BY 1) r WHERE s.stream_id = r.stream_id AND r.version > 1;
    PERFORM set_config('daybook.deleting_{tag}', '', true), {schema}.require_history(); -- a detached table partition may hide events
    DELETE FROM {schema}.streams s WHERE s.stream_id = ANY (batch) AND NOT EXISTS (SELECT FROM {schema}.events e WHERE e.stream_id = s.stream_id);
    DELETE FROM {schema}.event_tags t WHERE t.position = ANY (gone);
    DELETE FROM {schema}.projection_pending p WHERE p.position = ANY (gone);
    UPDATE {schema}.erasures e SET events = e.events + cardinality(gone) WHERE e.subject = {schema}.deletion_subject(p_stream);
    done := batch = '{}';
  END IF;

  IF p_part = 'streams' AND done THEN
    -- This deletion takes over the tenant's own erasures.
    UPDATE {schema}.deleted_events d SET stream_id = p_stream, id = no_id WHERE {schema}.tenant_of(d.stream_id) = owner;
    WITH own AS (
      DELETE FROM {schema}.erasures e WHERE starts_with(e.subject, mention)
          OR starts_with(e.subject, {schema}.deletion_subject('')) AND {schema}.tenant_of(e.subject) = owner RETURNING e.subject)
    DELETE FROM {schema}.projection_erasures m WHERE m.subject IN (TABLE own);
    DELETE FROM {schema}.subject_keys k WHERE k.subject >= mention AND k.subject < owner || '0';
    IF FOUND THEN -- a number without a subject makes processes drop cached keys and states
      UPDATE {schema}.keyring r SET erasures = r.erasures + 1;
    END IF;
  ELSIF p_part IN ('texts', 'end') THEN
    UPDATE {schema}.consumers SET reason = '[erased]' WHERE state = 'stopped' OR strpos(reason, mention) > 0;
    UPDATE {schema}.projection_versions SET problem = {schema}.redacted(problem) WHERE problem ~ '^(blocked|inline|the switch failed): ';
    -- A report can quote any row, so an unfinished verification, or repair for another tenant, starts again. A rebuild has no report.
    WITH judged AS (
      SELECT c.id, c.scope = '' AND c.ended_at IS NULL AND (c.repair_key IS NULL OR k.foreign_key) AS restarts
        FROM {schema}.projection_checks c, LATERAL (
          SELECT EXISTS (SELECT FROM {schema}.tenants t WHERE t.name <> owner
                            AND t.name = CASE c.scope WHEN 'stream' THEN {schema}.tenant_of(c.repair_key) ELSE split_part(c.repair_key, '/', 1) END) AS foreign_key) k
       WHERE NOT (c.scope <> '' AND c.error IS NULL AND (k.foreign_key OR c.repair_key IS NULL))),
    restarted AS (
      UPDATE {schema}.projection_checks c SET report = NULL, done = 0, attempt = c.attempt + sign(c.attempt)::int, expires_at = '-infinity'
        FROM judged j WHERE j.id = c.id AND j.restarts AND c.ended_at IS NULL RETURNING c.id)
    UPDATE {schema}.projection_checks c SET report = NULL, repair_key = NULL, error = 'a tenant was deleted meanwhile: try again', ended_at = coalesce(c.ended_at, now())
      FROM judged j WHERE j.id = c.id AND j.id NOT IN (TABLE restarted);
    -- A job without a tenant can read the data of any.
    UPDATE {schema}.schedule_firings SET error = '[erased]' WHERE tenant = '' AND failures > 0 AND error NOT IN ('', '[erased]');
    UPDATE {schema}.timers SET error = '[erased]' WHERE tenant = '' AND error NOT IN ('', '[erased]');
    DELETE FROM {schema}.findings WHERE strpos(list::text, mention) > 0;
    UPDATE {schema}.tenants t SET secret = uuid_send(gen_random_uuid()) || uuid_send(gen_random_uuid()) WHERE t.name = owner;
  END IF;
  IF p_part IN ('state', 'end') THEN
    UPDATE {schema}.tenants t SET state = replace(t.state, 'deleting', 'deleted') WHERE t.name = owner;
  END IF;

  -- The tombstone keeps the end of the log from falling. It comes last, because it holds back readers until the commit.
  IF {schema}.log_end(0) < top THEN
    WITH head AS (
      INSERT INTO {schema}.streams (stream_id, version, partition, floor_position)
      SELECT s, 1, {schema}.partition_of(s, x.partitions), top FROM {schema}.store x, concat('daybook_deletion-', gen_random_uuid()) s RETURNING *)
    INSERT INTO {schema}.events (version, id, partition, stream_id, type, content_type, data)
    SELECT 1, gen_random_uuid(), partition, stream_id, 'daybook.deletion', 'application/json',
           convert_to(jsonb_build_object('streams', '[]'::jsonb, 'tenant', owner)::text, 'UTF8') FROM head;
  END IF;
  RETURN done;
END $function$;

-- Removes a tenant's commands, messages and dead letters. It is idempotent. The caller keeps the end of the log from falling.
CREATE OR REPLACE FUNCTION {schema}.purge_tenant_commands(tenant text)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
DECLARE
  gone text := tenant;
  lo    text := tenant || '/';
  hi    text := tenant || '0'; -- the character after the slash
  -- An inbox goes on receiving the messages of a tenant that has moved.
  kept text[] := ARRAY(SELECT c.consumer FROM {schema}.consumers c, {schema}.tenants t WHERE c.kind = 'inbox' AND t.name = gone AND t.state = 'left');
BEGIN
  PERFORM {schema}.purge_tenant_letters(gone, kept);
  WITH operations AS (DELETE FROM {schema}.operations o WHERE o.scope >= lo AND o.scope < hi RETURNING o.id),
  failed AS (DELETE FROM {schema}.failed_commands f WHERE f.tenant = gone RETURNING f.id)
  DELETE FROM {schema}.command_actions a WHERE a.tenant = gone OR a.command IN (
    SELECT o.id FROM operations o UNION ALL SELECT f.id FROM failed f UNION ALL SELECT e.id FROM {schema}.outbox e WHERE e.topic = 'commands' AND e.tenant = gone);
  DELETE FROM {schema}.outcomes o WHERE o.scope >= lo AND o.scope < hi;
  DELETE FROM {schema}.outbox e WHERE e.tenant = gone OR {schema}.tenant_of(e.key) = gone;
END $function$;

-- Writes the row of a process. A report without workers only renews the row. The result is '' after a success,
-- 'missing' if there is no row to renew, and otherwise an SQLSTATE followed by its message. The function runs in the
-- statement that renews leases, so it raises no error and hardly waits.
CREATE OR REPLACE FUNCTION {schema}.write_report(r jsonb)
 RETURNS text
 LANGUAGE plpgsql
 SET lock_timeout TO '20ms'
AS $function$
DECLARE
  seen CONSTANT timestamptz := clock_timestamp();
  expires CONSTANT timestamptz := seen + make_interval(secs => (r->>'seconds')::float8);
  ahead CONSTANT interval := seen - (r->>'now')::timestamptz;
  erased timestamptz;
BEGIN
  IF r->'workers' IS NULL THEN
    UPDATE {schema}.processes SET seen_at = seen, expires_at = expires WHERE id = r->>'id';
    RETURN CASE WHEN FOUND THEN '' ELSE 'missing' END;
  END IF;
  UPDATE {schema}.processes
     SET seen_at = seen, expires_at = expires, stopped = (r->>'stopped')::boolean, skew = ahead, unwritten = '',
         workers = {schema}.without_errors(r->'workers', erased_at - ahead)
   WHERE id = r->>'id';
  IF FOUND THEN
    RETURN '';
  END IF;
  IF r @? '$.workers[*].last_error' THEN
    erased := (SELECT max(completed_at) FROM {schema}.erasures);
  END IF;
  DELETE FROM {schema}.processes WHERE id IN (
    SELECT id FROM {schema}.processes WHERE expires_at < seen - interval '1 day'
        OR id IN (SELECT id FROM {schema}.processes WHERE expires_at < seen ORDER BY expires_at DESC OFFSET 99)
       FOR UPDATE SKIP LOCKED);
  INSERT INTO {schema}.processes (id, host, pid, build, version, roles, started_at, seen_at, expires_at, stopped, workers, skew, erased_at)
  VALUES (r->>'id', r->>'host', (r->>'pid')::int, r->>'build', r->>'version', ARRAY(SELECT jsonb_array_elements_text(r->'roles')),
          (r->>'started')::timestamptz + ahead, seen, expires, (r->>'stopped')::boolean,
          {schema}.without_errors(r->'workers', erased - ahead), ahead, erased);
  RETURN '';
EXCEPTION WHEN OTHERS THEN
  DECLARE
    code CONSTANT text := SQLSTATE;
    failure CONSTANT text := SQLSTATE || SQLERRM;
  BEGIN
    IF code LIKE '53%' THEN -- on a full disk, the row can still say why it is out of date
      UPDATE {schema}.processes SET seen_at = seen, expires_at = expires, unwritten = code WHERE id = r->>'id';
    END IF;
    RETURN failure;
  EXCEPTION WHEN OTHERS THEN
    RETURN failure;
  END;
END $function$;

-- Queues appended events for tracked inline views, also when the appender does not know the view.
CREATE OR REPLACE FUNCTION {schema}.queue_inline()
 RETURNS trigger
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
AS $function$
BEGIN
  INSERT INTO {schema}.projection_pending (consumer, version, position)
  SELECT v.consumer, v.version, e.position
    FROM {schema}.projection_versions v JOIN appended e ON e.type = ANY (v.types)
      OR position('daybook-replaces'::bytea IN e.headers) > 0
     AND string_to_array(split_part(split_part(encode(e.headers, 'escape'), '(' || e.type || '<', 2), ')', 1), ',') && v.types
   WHERE v.tracked;
  IF NOT FOUND THEN RETURN NULL; END IF;
  -- Now and then, stop queueing for versions that are no longer deployed. Returning to one rebuilds it.
  IF EXISTS (SELECT FROM appended e WHERE e.position % 10007 = 0) THEN
    UPDATE {schema}.projection_versions SET tracked = false, backfilled = 0, target = greatest(target, 1)
     WHERE (consumer, version) IN (
       SELECT v.consumer, v.version FROM {schema}.projection_versions v
        WHERE v.tracked AND v.role <> 'active' AND (v.seen_until < clock_timestamp() OR v.intent = 'rejected')
          AND EXISTS (SELECT FROM {schema}.projection_pending p WHERE p.consumer = v.consumer AND p.version = v.version OFFSET 100000)
          FOR NO KEY UPDATE SKIP LOCKED);
  END IF;
  RETURN NULL;
END $function$;

-- Lists the objects that are attached to rel, with the statements that make and undo each on target.
--
--   stage     when it follows: 1 as soon as target exists, 2 when target has caught up, 3 at the switch
--   digest    of its definition; equal objects of two versions have the same
--   original  it is a primary key or a default privilege, which Daybook's own tables have from the start
--   needed    it is a privilege of the table's owner, or of a role that runs projections
CREATE OR REPLACE FUNCTION {schema}.attachments(rel regclass, storage text, target regclass, target_storage text)
 RETURNS TABLE(stage integer, kind text, name text, definition text, make text, undo text, original boolean, needed boolean)
 LANGUAGE plpgsql
 STABLE
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_generic_plan'
 SET "DateStyle" TO 'ISO, MDY'
 SET "IntervalStyle" TO 'postgres'
 SET extra_float_digits TO '1'
 SET quote_all_identifiers TO 'off'
AS $function$
DECLARE
  t       pg_class := (SELECT c FROM pg_class c WHERE c.oid = rel);
  ns      pg_namespace := (SELECT n FROM pg_namespace n WHERE n.oid = t.relnamespace);
  it      text := chr(1);  -- the table, as in retarget
  change  text := 'ALTER TABLE ' || it;
BEGIN
  RETURN QUERY
  WITH shared_columns AS (
    SELECT a.* FROM pg_attribute a JOIN pg_attribute b ON b.attrelid = target AND b.attname = a.attname
     WHERE a.attrelid = rel AND a.attnum > 0 AND NOT a.attisdropped),
  granted AS (
    SELECT it AS object, '' AS col, x.* FROM aclexplode(coalesce(t.relacl, acldefault('r', t.relowner))) x
    UNION ALL SELECT it, format(' (%I)', a.attname), x.* FROM shared_columns a, aclexplode(a.attacl) x
    UNION ALL SELECT 'SCHEMA ' || chr(2), '', x.* FROM aclexplode(ns.nspacl) x WHERE ns.nspname = storage),
  -- A statement is head and body. Only the body is deparsed SQL.
  found(stage, kind, name, head, body, undo, original, needed) AS (
    SELECT DISTINCT 1, CASE g.object WHEN it THEN 'grant' ELSE 'schema grant' END, format('%s%s to %s%s', g.privilege_type, g.col, who, option),
           format('GRANT %s%s ON %s TO %s%s', g.privilege_type, g.col, g.object, who, option), '',
           format('REVOKE %s%s ON %s FROM %s CASCADE', g.privilege_type, g.col, g.object, who),
           g.object = it AND g.col = '' AND EXISTS (
             SELECT FROM pg_default_acl d, aclexplode(d.defaclacl) x
              WHERE d.defaclrole = t.relowner AND d.defaclnamespace IN (0, ns.oid) AND d.defaclobjtype = 'r'
                AND x.grantee = g.grantee AND x.privilege_type = g.privilege_type),
           g.grantee = t.relowner OR has_table_privilege(nullif(g.grantee, 0), '{schema}.consumers'::regclass, 'UPDATE') IS TRUE
      FROM granted g, {schema}.role_name(g.grantee) who, concat(CASE WHEN g.is_grantable THEN ' WITH GRANT OPTION' END) option
    UNION ALL
    SELECT 1, 'row security', s.enable, format('%s %s ROW LEVEL SECURITY', change, s.enable), '', format('%s %s ROW LEVEL SECURITY', change, s.disable), false, false
      FROM (VALUES (t.relrowsecurity, 'ENABLE', 'DISABLE'), (t.relforcerowsecurity, 'FORCE', 'NO FORCE')) s(active, enable, disable) WHERE s.active
    UNION ALL
    SELECT 1, 'policy', quote_ident(p.polname),
           format('CREATE POLICY %I ON %s AS %s FOR %s TO %s', p.polname, it, CASE WHEN p.polpermissive THEN 'PERMISSIVE' ELSE 'RESTRICTIVE' END,
             CASE p.polcmd WHEN 'r' THEN 'SELECT' WHEN 'a' THEN 'INSERT' WHEN 'w' THEN 'UPDATE' WHEN 'd' THEN 'DELETE' ELSE 'ALL' END,
             (SELECT string_agg(who, ', ' ORDER BY who) FROM unnest(p.polroles) r, {schema}.role_name(r) who)),
           concat(' USING (' || pg_get_expr(p.polqual, rel) || ')', ' WITH CHECK (' || pg_get_expr(p.polwithcheck, rel) || ')'),
           format('DROP POLICY %I ON %s', p.polname, it), false, false
      FROM pg_policy p WHERE p.polrelid = rel
    UNION ALL
    SELECT 1, 'replica identity', 'setting', change || ' REPLICA IDENTITY ',
           CASE t.relreplident WHEN 'f' THEN 'FULL' WHEN 'n' THEN 'NOTHING' ELSE
             (SELECT substring(pg_get_indexdef(i.indexrelid) FROM 'USING .*') FROM pg_index i WHERE i.indrelid = rel AND i.indisreplident) END,
           change || ' REPLICA IDENTITY DEFAULT', false, false
     WHERE t.relkind <> 'v' AND t.relreplident <> 'd'
    UNION ALL
    -- An index's name is unique in its schema, which the versions of a view share.
    SELECT 2, 'constraint', CASE WHEN k.contype = 'p' THEN 'PRIMARY KEY' WHEN named THEN quote_ident(k.conname) ELSE def END,
           change || ' ADD ' || CASE WHEN named THEN format('CONSTRAINT %I ', k.conname) ELSE '' END, def,
           format('%s DROP CONSTRAINT %I', change, k.conname),
           k.contype = 'p', false
      FROM pg_constraint k, pg_get_constraintdef(k.oid) def, coalesce(k.contype IN ('c', 'f') OR ns.nspname = storage, false) named
     WHERE k.conrelid = rel AND k.contype IN ('c', 'f', 'p', 'u', 'x') AND k.conislocal AND k.conparentid = 0
    UNION ALL
    SELECT 3, 'trigger', quote_ident(g.tgname), '', concat(pg_get_triggerdef(g.oid), '; ' || change ||
             CASE g.tgenabled WHEN 'D' THEN ' DISABLE' WHEN 'R' THEN ' ENABLE REPLICA' WHEN 'A' THEN ' ENABLE ALWAYS' END || ' TRIGGER ' || quote_ident(g.tgname)),
           format('DROP TRIGGER %I ON %s', g.tgname, it), false, false
      FROM pg_trigger g WHERE g.tgrelid = rel AND NOT g.tgisinternal AND g.tgparentid = 0
       AND g.tgname NOT IN ('daybook_truncate', 'daybook_tenant', 'daybook_tenant_new', 'daybook_tenant_all')
    UNION ALL
    SELECT 3, 'rule', quote_ident(r.rulename), '', pg_get_ruledef(r.oid), format('DROP RULE %I ON %s', r.rulename, it), false, false
      FROM pg_rewrite r WHERE r.ev_class = rel AND r.rulename <> '_RETURN'
    UNION ALL
    SELECT 3, 'publication', quote_ident(p.pubname), format('ALTER PUBLICATION %I ADD TABLE %s', p.pubname, it),
           concat((SELECT ' (' || string_agg(quote_ident(a.attname), ', ' ORDER BY a.attname) || ')' FROM pg_attribute a
                    WHERE a.attrelid = rel AND a.attnum = ANY (r.prattrs)), ' WHERE (' || pg_get_expr(r.prqual, rel) || ')'),
           format('ALTER PUBLICATION %I DROP TABLE %s', p.pubname, it), false, false
      FROM pg_publication_rel r JOIN pg_publication p ON p.oid = r.prpubid WHERE r.prrelid = rel
    UNION ALL
    SELECT 3, 'publication', quote_ident(p.pubname), format('ALTER PUBLICATION %I ADD TABLES IN SCHEMA ', p.pubname), quote_ident(ns.nspname),
           format('ALTER PUBLICATION %I DROP TABLES IN SCHEMA %I', p.pubname, ns.nspname), false, false
      FROM pg_publication_namespace n JOIN pg_publication p ON p.oid = n.pnpubid WHERE n.pnnspid = ns.oid AND t.relkind <> 'v'
    UNION ALL
    SELECT 3, 'comment', coalesce('of column ' || quote_ident(a.attname), 'text'), format('COMMENT ON %s IS %L', object, d.description), '',
           format('COMMENT ON %s IS NULL', object), false, false
      FROM pg_description d LEFT JOIN shared_columns a ON a.attnum = d.objsubid,
           coalesce('COLUMN ' || it || '.' || quote_ident(a.attname), CASE t.relkind WHEN 'v' THEN 'VIEW ' ELSE 'TABLE ' END || it) object
     WHERE d.classoid = 'pg_class'::regclass AND d.objoid = rel AND (d.objsubid = 0 OR a.attnum IS NOT NULL))
  SELECT f.stage, f.kind, f.name, statement,
         {schema}.retarget(CASE WHEN f.kind = 'replica identity' AND t.relreplident = 'i' THEN f.head || 'USING INDEX ' || quote_ident(
             (SELECT c.relname FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
               WHERE i.indrelid IN (rel, target) AND i.indisunique AND substring(pg_get_indexdef(c.oid) FROM 'USING .*') = f.body
               ORDER BY i.indrelid = target DESC LIMIT 1)) ELSE statement END, NULL, NULL, target::text, quote_ident(target_storage)),
         {schema}.retarget(f.undo, NULL, NULL, target::text, quote_ident(target_storage)), f.original IS TRUE, f.needed
    FROM found f, concat(f.head, {schema}.retarget(f.body, rel, storage, it, chr(2))) statement WHERE f.body IS NOT NULL;
END $function$;

-- Counts a pause that has ended, and forgets its limit.
CREATE OR REPLACE FUNCTION {schema}.end_pause()
 RETURNS trigger
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
BEGIN
  UPDATE {schema}.tenant_moves m SET paused = m.paused + (NEW.since - OLD.since), pause_ends = NULL WHERE m.tenant = NEW.name;
  RETURN NULL;
END $function$;

-- The argument is the projection's name. Setup, handlers and OnForget may truncate the tables of their own version, whose
-- schema is then in the setting daybook.entered.
CREATE OR REPLACE FUNCTION {schema}.refuse_truncate()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
DECLARE
  storage text := '"' || TG_TABLE_SCHEMA || '"';
BEGIN
  IF lower(current_setting('daybook.allow_truncate', true)) IN ('on', 'true') OR current_setting('daybook.entered', true) = storage THEN
    RETURN NULL;
  END IF;
  RAISE EXCEPTION 'daybook: TRUNCATE of %.% refused: the projection would continue without its earlier events: run `daybook projection rebuild %` to replace the rows; %',
    quote_ident(TG_TABLE_SCHEMA), quote_ident(TG_TABLE_NAME), TG_ARGV[0],
    'to empty the table on purpose, as in a test that also empties the log, run `SET LOCAL daybook.allow_truncate = on` in the same transaction'
    USING ERRCODE = 'DB013', HINT = 'To free the space of a retired version, run `daybook projection drop`.';
END $function$;

-- Whether a version of a stream is this event. Appends call it only if streams.last_event_id names another one. With
-- the right position, it locks a single table partition.
CREATE OR REPLACE FUNCTION {schema}.is_event(p_stream text, p_version bigint, p_id uuid, p_position bigint)
 RETURNS boolean
 LANGUAGE plpgsql
 STABLE
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_custom_plan'
AS $function$
DECLARE
  same  boolean;
  above bigint;
BEGIN
  SELECT e.id = p_id AND e.stream_id = p_stream AND e.version = p_version INTO same FROM {schema}.events e WHERE e.position = p_position;
  IF same THEN RETURN true; END IF;
  SELECT s.floor_position INTO above FROM {schema}.streams s WHERE s.stream_id = p_stream;
  RETURN EXISTS (SELECT FROM {schema}.events e WHERE e.stream_id = p_stream AND e.version = p_version AND e.position > above AND e.id = p_id);
END $function$;

-- Turns tenants on, unless the store already has events or messages without them. On a copy of a store with tenants,
-- it creates the triggers again.
CREATE OR REPLACE FUNCTION {schema}.enable_tenants()
 RETURNS boolean
 LANGUAGE plpgsql
AS $function$
BEGIN
  LOCK TABLE {schema}.events, {schema}.outbox IN SHARE ROW EXCLUSIVE MODE;
  IF NOT (SELECT s.tenants FROM {schema}.store s) AND NOT EXISTS (SELECT FROM {schema}.tenants)
     AND (EXISTS (SELECT FROM {schema}.events) OR EXISTS (SELECT FROM {schema}.outbox)) THEN
    RETURN false;
  END IF;
  DROP TRIGGER IF EXISTS check_tenant ON {schema}.events;
  CREATE TRIGGER check_tenant BEFORE INSERT ON {schema}.events FOR EACH ROW EXECUTE FUNCTION {schema}.check_tenant();
  DROP TRIGGER IF EXISTS check_outcome ON {schema}.outcomes;
  CREATE TRIGGER check_outcome BEFORE INSERT ON {schema}.outcomes FOR EACH ROW WHEN (0 = ALL (NEW.events)) EXECUTE FUNCTION {schema}.check_outcome();
  UPDATE {schema}.store SET tenants = true;
  RETURN true;
END $function$;

-- Stores rows of export_tenant_history or export_tenant_work, as an array for each name. They replace earlier copies.
-- resumed_at is when the tenant's pause ends. Earlier copies are looked up one by one, because the statistics of a table
-- that is being filled would make a join scan it for each batch.
CREATE OR REPLACE FUNCTION {schema}.store_tenant_rows(tenant text, items jsonb, resumed_at timestamp with time zone)
 RETURNS void
 LANGUAGE plpgsql
 SET jit TO 'off'
 SET enable_seqscan TO 'off'
AS $function$
#variable_conflict use_column
DECLARE
  low  CONSTANT text := $1 || '/';
  high CONSTANT text := $1 || '0';
  stale record;
BEGIN
  IF items ? 'no_expiries' THEN
    DELETE FROM {schema}.outcomes o WHERE o.scope >= low AND o.scope < high AND o.kind = 2;
  END IF;
  IF items ? 'outcomes' THEN
    FOR stale IN
      SELECT o.* FROM jsonb_to_recordset(items -> 'outcomes') x(scope text, key text), LATERAL (
        SELECT o.scope, o.key FROM {schema}.outcomes o WHERE o.scope = x.scope COLLATE "C" AND o.key = x.key COLLATE "C" LIMIT 1) o
       WHERE starts_with(x.scope, low)
    LOOP
      DELETE FROM {schema}.outcomes o WHERE o.scope = stale.scope AND o.key = stale.key;
    END LOOP;
    INSERT INTO {schema}.outcomes
    SELECT x.* FROM {schema}.outcome_turn t, jsonb_array_elements(items -> 'outcomes') i,
                    jsonb_populate_record(NULL::{schema}.outcomes, i || jsonb_build_object('part', t.turn % 2)) x ON CONFLICT DO NOTHING;
  END IF;
  IF items ? 'operations' THEN
    DELETE FROM {schema}.operations o WHERE o.id = ANY (ARRAY(SELECT x.id FROM jsonb_to_recordset(items -> 'operations') x(id uuid)));
    INSERT INTO {schema}.operations SELECT x.* FROM jsonb_populate_recordset(NULL::{schema}.operations, items -> 'operations') x ON CONFLICT DO NOTHING;
  END IF;

  UPDATE {schema}.saga_names n SET runs = x.runs FROM jsonb_to_recordset(items -> 'saga_names') x(saga text, runs integer)
   WHERE n.saga = x.saga COLLATE "C" AND n.runs < x.runs;
  IF items ? 'sagas' THEN
    DELETE FROM {schema}.sagas WHERE ctid = ANY (ARRAY(
      SELECT s.at FROM jsonb_to_recordset(items -> 'sagas') x(saga text, key text, run integer), LATERAL (
        SELECT s.ctid AS at FROM {schema}.sagas s WHERE s.saga = x.saga COLLATE "C" AND s.key = x.key COLLATE "C" AND s.run = x.run FOR UPDATE) s));
    INSERT INTO {schema}.sagas
    SELECT x.* FROM jsonb_array_elements(items -> 'sagas') i, jsonb_populate_record(NULL::{schema}.sagas,
      CASE WHEN (i ->> 'key_epoch')::uuid = (SELECT {schema}.first_epoch()) THEN i - 'key_epoch' ELSE i END) x;
  END IF;
  INSERT INTO {schema}.saga_history SELECT x.* FROM jsonb_populate_recordset(NULL::{schema}.saga_history, items -> 'saga_history') x ON CONFLICT DO NOTHING;
  IF items ? 'saga_commands' THEN
    PERFORM set_config('daybook.keeps_keys', 'on', true);
    DELETE FROM {schema}.saga_commands c WHERE c.command = ANY (ARRAY(SELECT x.command FROM jsonb_to_recordset(items -> 'saga_commands') x(command uuid)));
    INSERT INTO {schema}.saga_commands SELECT x.* FROM jsonb_populate_recordset(NULL::{schema}.saga_commands, items -> 'saga_commands') x;
  END IF;
  IF items ? 'saga_inputs' THEN
    -- An early event has run 0, and its position in this log as its number.
    INSERT INTO {schema}.saga_inputs (saga, key, run, kind, body, arrived_at)
    SELECT x.saga, x.key, x.run, x.kind, x.body, x.arrived_at FROM jsonb_populate_recordset(NULL::{schema}.saga_inputs, items -> 'saga_inputs') x WHERE x.run > 0;
    INSERT INTO {schema}.saga_inputs (saga, key, run, input, kind, body, arrived_at) OVERRIDING SYSTEM VALUE
    SELECT x.saga, x.key, 0, coalesce(nullif(x.input, 0), nextval('{schema}.log_position')), x.kind, x.body, x.arrived_at
      FROM jsonb_populate_recordset(NULL::{schema}.saga_inputs, items -> 'saga_inputs') x WHERE x.run = 0;
  END IF;

  IF items ?| '{schedules, schedule_firings}' THEN
    DELETE FROM {schema}.schedule_firings WHERE ctid = ANY (ARRAY(
      SELECT f.at FROM jsonb_to_recordset(items -> 'schedule_firings') x(job text, slot timestamptz), LATERAL (
        SELECT f.ctid AS at FROM {schema}.schedule_firings f WHERE f.job = x.job COLLATE "C" AND f.tenant = $1 AND f.slot = x.slot FOR UPDATE) f));
    PERFORM {schema}.import_tenant_sagas($1, (
      SELECT jsonb_agg(jsonb_build_object('table', n, 'row', i)) FROM unnest('{schedules, schedule_firings}'::text[]) n, jsonb_array_elements(items -> n) i));
  END IF;
  IF items ? 'timers' THEN
    INSERT INTO {schema}.timers AS t (queue, name, tenant, due_at, visible_at, attempts, does, error, payload, set_at)
    SELECT x.queue, x.name, $1, x.due_at + p.shift, x.visible_at + p.shift, x.attempts, x.does, x.error, x.payload, x.set_at
      FROM jsonb_array_elements(items -> 'timers') i, jsonb_populate_record(NULL::{schema}.timers, i) x,
           make_interval(secs => greatest(extract(epoch FROM resumed_at - (i ->> 'paused_at')::timestamptz), 0)) p(shift)
        ON CONFLICT (queue, name) DO UPDATE
       SET due_at = excluded.due_at, visible_at = excluded.visible_at, attempts = excluded.attempts, does = excluded.does, error = excluded.error;
  END IF;

  -- Commands return to the outbox. Their operations have their failed attempts.
  IF items ? 'commands' THEN
    DELETE FROM {schema}.operations o WHERE o.id = ANY (ARRAY(SELECT x.id FROM jsonb_to_recordset(items -> 'commands') x(id uuid)));
    INSERT INTO {schema}.operations
    SELECT x.* FROM jsonb_array_elements(items -> 'commands') i,
                    jsonb_populate_record(NULL::{schema}.operations, i -> 'operation' || jsonb_build_object('request', i -> 'request')) x
     WHERE i -> 'operation' <> 'null' ON CONFLICT DO NOTHING;
    INSERT INTO {schema}.outbox (last_position) SELECT 0 WHERE false; -- its trigger holds back the readers
    WITH m AS MATERIALIZED (
      SELECT nextval('{schema}.log_position') AS at, (i -> 'cancelled')::boolean AS cancelled, x.*
        FROM jsonb_array_elements(items -> 'commands') i, jsonb_populate_record(NULL::{schema}.outbox, i) x),
    requests AS (
      INSERT INTO {schema}.command_actions (command, position, type, action, actor, reason, result, tenant)
      SELECT m.id, m.at, m.type, 'cancel', 'dispatcher', 'cancelled before its tenant moved', '', $1 FROM m WHERE m.cancelled)
    INSERT INTO {schema}.outbox (first_position, last_position, topic, partition, id, schema_version, flags, key, type, content_type, tenant,
                                 correlation_id, causation_id, actor, headers, data)
    SELECT m.at, m.at, 'commands', {schema}.partition_of(m.key, s.partitions), m.id, m.schema_version, m.flags, m.key, m.type, m.content_type, $1,
           m.correlation_id, m.causation_id, m.actor, m.headers, m.data FROM m, {schema}.store s WHERE s.singleton;
  END IF;
  INSERT INTO {schema}.failed_commands
  SELECT x.* FROM (SELECT i || jsonb_build_object('position', nextval('{schema}.log_position')) FROM jsonb_array_elements(items -> 'failed_commands') i OFFSET 0) f(item),
                  jsonb_populate_record(NULL::{schema}.failed_commands, f.item) x ON CONFLICT DO NOTHING;
END $function$;

-- A process that wakes also loses the leases and claims that it holds, so it can neither renew nor finish them. They end
-- at their time, and the next owner takes over as after a crash.
UPDATE {schema}.segments SET epoch = epoch + 1 WHERE owner ~ '^[^ ]*/[0-9]+/';
UPDATE {schema}.timers SET token = token + 1 WHERE owner ~ '^[^ ]*/[0-9]+/';
UPDATE {schema}.queued_commands SET claim = gen_random_uuid() WHERE claim IS NOT NULL;

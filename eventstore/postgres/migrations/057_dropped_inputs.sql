-- Sagas count the events that they drop, and keep the answers that precede a start. A job keeps the slots that were due
-- under an earlier definition.
--
-- Serves programs from version 55 on.

-- The earlier definitions whose slots may still have to run, oldest first: [{"cron", "zone", "until"}].
ALTER TABLE {schema}.schedules ADD COLUMN former_calendars jsonb;

-- How many events of a type a saga has dropped for one cause. Findings derive from these rows.
CREATE TABLE {schema}.saga_drops (
  saga       text COLLATE "C" NOT NULL,
  cause      text COLLATE "C" NOT NULL,  -- start, delayed, target, early or unmatched
  type       text COLLATE "C" NOT NULL,  -- of the events
  routing    text NOT NULL,  -- how the definition routed them; a definition that does it differently removes the row
  count      bigint NOT NULL,
  accepted   boolean NOT NULL,
  dropped_at timestamptz NOT NULL DEFAULT clock_timestamp(),  -- the last time
  PRIMARY KEY (saga, cause, type)
);

-- A role gets the privileges that it has on the instances.
DO $$
DECLARE
  g record;
BEGIN
  FOR g IN SELECT CASE x.grantee WHEN 0 THEN 'PUBLIC' ELSE x.grantee::regrole::text END AS role, x.privilege_type AS privilege
             FROM pg_class c, aclexplode(c.relacl) x
            WHERE c.oid = '{schema}.sagas'::regclass AND x.privilege_type IN ('SELECT', 'INSERT', 'UPDATE', 'DELETE') LOOP
    EXECUTE format('GRANT %s ON {schema}.saga_drops TO %s', g.privilege, g.role);
  END LOOP;
END $$;

-- Identity columns whose sequence is behind their rows, as after logical replication. It scans their tables, and
-- omits sequences that the caller may not read.
CREATE OR REPLACE FUNCTION {schema}.lagging_identities()
 RETURNS TABLE(sequence text, used bigint)
 LANGUAGE sql
 SET jit TO 'off'
AS $function$
  SELECT x.sequence, x.used
    FROM (VALUES (pg_get_serial_sequence('{schema}.letter_actions', 'action'), (SELECT max(a.action) FROM {schema}.letter_actions a)),
                 (pg_get_serial_sequence('{schema}.timers', 'id'), (SELECT max(t.id) FROM {schema}.timers t)),
                 (pg_get_serial_sequence('{schema}.saga_inputs', 'input'), (SELECT max(i.input) FROM {schema}.saga_inputs i WHERE i.run > 0))) AS x(sequence, used)
   WHERE CASE WHEN has_sequence_privilege(x.sequence, 'SELECT') THEN x.used > coalesce(pg_sequence_last_value(x.sequence::regclass), 0) END
$function$;

-- Stores an array of the values that export_tenant_sagas returns. Repeating a call has no further effect.
CREATE OR REPLACE FUNCTION {schema}.import_tenant_sagas(tenant text, items jsonb)
 RETURNS void
 LANGUAGE sql
AS $function$
  WITH i AS MATERIALIZED (SELECT e ->> 'table' AS name, e -> 'row' AS data FROM jsonb_array_elements($2) e),
  runs AS (
    UPDATE {schema}.saga_names n SET runs = (i.data ->> 'runs')::int FROM i
     WHERE i.name = 'saga_names' AND n.saga = i.data ->> 'saga' AND n.runs < (i.data ->> 'runs')::int),
  instances AS (
    INSERT INTO {schema}.sagas SELECT x.* FROM i, jsonb_populate_record(NULL::{schema}.sagas, i.data) x WHERE i.name = 'sagas' ON CONFLICT DO NOTHING),
  history AS (
    INSERT INTO {schema}.saga_history SELECT x.* FROM i, jsonb_populate_record(NULL::{schema}.saga_history, i.data) x WHERE i.name = 'saga_history'
        ON CONFLICT DO NOTHING),
  commands AS (
    INSERT INTO {schema}.saga_commands SELECT x.* FROM i, jsonb_populate_record(NULL::{schema}.saga_commands, i.data) x WHERE i.name = 'saga_commands'
        ON CONFLICT DO NOTHING),
  jobs AS (
    INSERT INTO {schema}.schedules SELECT x.* FROM i, jsonb_populate_record(NULL::{schema}.schedules, i.data) x WHERE i.name = 'schedules'
        ON CONFLICT (job, tenant) DO UPDATE SET next_slot = excluded.next_slot, last_slot = excluded.last_slot,
                                                paused_at = excluded.paused_at, held_slot = excluded.held_slot,
                                                former_calendars = excluded.former_calendars RETURNING job, next_slot),
  firings AS (
    INSERT INTO {schema}.schedule_firings SELECT x.* FROM i, jsonb_populate_record(NULL::{schema}.schedule_firings, i.data) x WHERE i.name = 'schedule_firings'
        ON CONFLICT DO NOTHING RETURNING job, slot, ended_at)
  INSERT INTO {schema}.timers AS t (queue, name, tenant, due_at, visible_at)
  SELECT 'schedules', job || '/' || $1, $1, next_slot, next_slot FROM jobs
  UNION ALL
  SELECT 'schedule:' || job, $1 || to_char(slot AT TIME ZONE 'UTC', '"@"YYYY-MM-DD"T"HH24:MI:SS"Z"'), $1, slot, slot FROM firings WHERE ended_at IS NULL
      ON CONFLICT (queue, name) DO UPDATE SET due_at = excluded.due_at, visible_at = excluded.visible_at, token = t.token + 1, owner = '' $function$;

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
     WHERE e.subject = {schema}.deletion_subject(s) AND e.completed_at IS NULL AND t.stream_id = s AND t.closed)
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
  DELETE FROM {schema}.snapshots WHERE stream_id = ANY (p_streams);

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
         AND o.finished_at IS NOT NULL AND (o.stream = ANY (p_streams) OR o.id::text IN (SELECT key FROM cleared)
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

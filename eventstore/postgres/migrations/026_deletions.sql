-- Deleting a stream. A deletion is a row of erasures whose subject is deletion_subject of the stream.
--
-- Serves programs from version 4 on.
--
-- The first deletion raises that number to 26, because older programs would misread the store.

-- The events that deletions have removed, without their content. Tokens and checkpoints may still name their positions.
CREATE TABLE {schema}.deleted_events (
  position  bigint PRIMARY KEY,
  id        uuid NOT NULL,
  stream_id text COLLATE "C" NOT NULL,
  types     text[] NOT NULL -- the event's stored type, then the types that it replaces
);
CREATE INDEX deleted_events_stream ON {schema}.deleted_events (stream_id);

CREATE FUNCTION {schema}.deletion_subject(stream text) RETURNS text LANGUAGE sql IMMUTABLE AS $$ SELECT chr(31) || 'stream ' || stream $$;

-- A deleted stream is closed. That is checked first, so that a role with an earlier release's grants can use open streams.
CREATE FUNCTION {schema}.is_deleted(stream text) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
  IF NOT EXISTS (SELECT FROM {schema}.streams s WHERE s.stream_id = stream AND s.closed) THEN RETURN false; END IF;
  RETURN EXISTS (SELECT FROM {schema}.erasures e WHERE e.subject = {schema}.deletion_subject(stream));
END $$;

-- For a role with an earlier release's grants, the position counts as missing, as it did in that release.
CREATE FUNCTION {schema}.position_deleted(p bigint) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
  IF NOT has_table_privilege('{schema}.deleted_events', 'SELECT') THEN RETURN false; END IF;
  RETURN EXISTS (SELECT FROM {schema}.deleted_events d WHERE d.position = p);
END $$;
GRANT EXECUTE ON FUNCTION {schema}.deletion_subject(text), {schema}.is_deleted(text), {schema}.position_deleted(bigint) TO PUBLIC;

-- As before, but a deleted event is not lost.
CREATE OR REPLACE FUNCTION {schema}.position_lost(p bigint) RETURNS boolean LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_custom_plan AS $$
BEGIN
  RETURN EXISTS (SELECT FROM {schema}.store s
                  WHERE s.singleton AND p <= s.timeline_start AND (p > s.outbox_cleaned OR p <@ ANY (s.skipped)))
     AND NOT EXISTS (SELECT FROM {schema}.events e WHERE e.position = p)
     AND NOT EXISTS (SELECT FROM {schema}.outbox o WHERE o.first_position = p)
     AND NOT {schema}.position_deleted(p);
END $$;

-- As before, but it lets delete_streams pass. The setting gives no privilege: the application's role cannot delete events.
CREATE OR REPLACE FUNCTION {schema}.refuse_change() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  IF TG_OP = 'DELETE' AND current_setting('daybook.deleting_{tag}', true) = '1' THEN RETURN NULL; END IF;
  RAISE EXCEPTION 'daybook: % of % refused: events are never changed; append a correcting event', TG_OP, TG_TABLE_NAME
    USING ERRCODE = 'DB004';
END $$;

-- The trigger also fires when logical replication copies a deletion to a new server.
CREATE FUNCTION {schema}.refuse_older_programs() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  UPDATE {schema}.migrations SET serves = 26 WHERE version = 26 AND serves < 26;
  RETURN NULL;
END $$;
CREATE TRIGGER refuse_older_programs AFTER INSERT ON {schema}.erasures FOR EACH ROW
  WHEN (starts_with(NEW.subject, {schema}.deletion_subject(''))) EXECUTE FUNCTION {schema}.refuse_older_programs();
ALTER TABLE {schema}.erasures ENABLE ALWAYS TRIGGER refuse_older_programs;

-- Closes a stream and records its deletion, and reports whether that is new. The stream's row stays for good. A stream
-- without events gets version 1, so that a read misses an event and finds the deletion. erasures.number is a position at
-- or above the stream's last event and message.
CREATE FUNCTION {schema}.start_deletion(p_stream text, p_actor text, p_reason text, p_at timestamptz) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  INSERT INTO {schema}.streams AS s (stream_id, version, partition, closed)
  SELECT p_stream, 1, {schema}.partition_of(p_stream, x.partitions), true FROM {schema}.store x
      ON CONFLICT (stream_id) DO UPDATE SET closed = true, version = greatest(s.version, 1);
  INSERT INTO {schema}.erasures (subject, number, actor, reason, requested_at, phase)
  VALUES ({schema}.deletion_subject(p_stream), {schema}.log_end(0), p_actor, p_reason, coalesce(p_at, clock_timestamp()), 'consumers')
      ON CONFLICT DO NOTHING;
  RETURN FOUND;
END $$;

-- Removes the events of streams that are being deleted, and their copies in the store. It is the only way to delete an
-- event. A second call removes the copies that were written meanwhile.
CREATE FUNCTION {schema}.delete_streams(p_streams text[]) RETURNS void LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_custom_plan AS $$
DECLARE
  targets  CONSTANT text[] := p_streams || ARRAY(SELECT substr(s, strpos(s, '-') + 1) FROM unnest(p_streams) s);
  stream   text;
  emptied  text[];
  commands text[];
  own_keys jsonb;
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

  DELETE FROM {schema}.event_tags t USING {schema}.deleted_events d WHERE d.stream_id = ANY (p_streams) AND t.position = d.position;
  DELETE FROM {schema}.stream_snapshots WHERE stream_id = ANY (p_streams);
  DELETE FROM {schema}.snapshots WHERE stream_id = ANY (p_streams);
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
  WITH cleared AS (
    UPDATE {schema}.outcomes o SET result = '', content_type = '', reason = {schema}.redacted(o.reason) WHERE o.streams && p_streams RETURNING o.key),
  finished AS (
    UPDATE {schema}.operations o SET result = '', content_type = '', note = '', reason = {schema}.redacted(o.reason), revision = o.revision + 1
     WHERE o.finished_at IS NOT NULL AND (o.stream = ANY (p_streams) OR o.id::text IN (SELECT key FROM cleared)
        OR o.stream = '' AND o.state <> 'done' AND o.id IN (SELECT c.id FROM {schema}.outbox c WHERE c.topic = 'commands' AND c.key = ANY (targets)))
    RETURNING o.id)
  SELECT array_agg(id::text) INTO commands FROM finished;
  UPDATE {schema}.outbox o SET data = {schema}.without_result({schema}.redacted_field(o.data, 'Reason'))
   WHERE o.type = 'daybook.command.reply' AND o.causation_id = ANY (commands);

  WITH ids AS MATERIALIZED (SELECT d.id FROM {schema}.deleted_events d WHERE d.stream_id = ANY (p_streams)),
  messages AS (
    DELETE FROM {schema}.outbox o
     WHERE o.stream_id = ANY (p_streams) OR o.id IN (TABLE ids) OR CASE WHEN o.topic = 'commands' THEN o.id::text = ANY (commands)
           ELSE o.type <> 'daybook.command.reply' AND o.first_position <= (own_keys ->> o.key)::bigint END),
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
           convert_to(jsonb_build_object('streams', emptied)::text, 'UTF8') FROM head;
  END IF;
END $$;
REVOKE EXECUTE ON FUNCTION {schema}.start_deletion(text, text, text, timestamptz), {schema}.delete_streams(text[]), {schema}.refuse_older_programs() FROM PUBLIC;

-- Existing roles need no new grants: those that may forget a subject may delete a stream, and those that may read events
-- may see which are deleted.
DO $$
DECLARE
  g record;
BEGIN
  FOR g IN SELECT CASE x.grantee WHEN 0 THEN 'PUBLIC' ELSE x.grantee::regrole::text END AS role
             FROM pg_proc p, aclexplode(p.proacl) x WHERE p.oid = '{schema}.erase_all_copies(text[])'::regprocedure LOOP
    EXECUTE format('GRANT SELECT ON {schema}.deleted_events TO %1$s;
      GRANT EXECUTE ON FUNCTION {schema}.start_deletion(text, text, text, timestamptz), {schema}.delete_streams(text[]) TO %1$s', g.role);
  END LOOP;
  FOR g IN SELECT CASE x.grantee WHEN 0 THEN 'PUBLIC' ELSE x.grantee::regrole::text END AS role
             FROM pg_class c, aclexplode(c.relacl) x WHERE c.oid = '{schema}.events'::regclass AND x.privilege_type = 'SELECT' LOOP
    EXECUTE format('GRANT SELECT ON {schema}.deleted_events TO %1$s; GRANT SELECT (subject) ON {schema}.erasures TO %1$s', g.role);
  END LOOP;
END $$;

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

-- Erasures, deletions, moves and the rotation of idempotency keys see the commands in queued_commands.
--
-- Serves programs from version 33 on.

-- A store without tenants has no entries in this index.
CREATE INDEX queued_commands_by_tenant ON {schema}.queued_commands (owner) WHERE owner <> '';

-- Removes the unencrypted copies that the store may hold of forgotten subjects' values: snapshots and error texts.
-- It runs as the owner, because workers cannot update outcomes or the outbox. Workers can write to erasures, so it checks
-- that the keys are destroyed and that the listed streams belong to the subjects.
--
-- The variables are constants to the planner. With an owner, each statement therefore reads that tenant's rows by index.
CREATE OR REPLACE FUNCTION {schema}.erase_all_copies(p_subjects text[])
 RETURNS void
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_custom_plan'
 SET standard_conforming_strings TO 'on'
AS $function$
<<erasing>>
DECLARE
  has_tenants CONSTANT boolean := (SELECT s.tenants FROM {schema}.store s);
  owners CONSTANT text[] := ARRAY(SELECT DISTINCT split_part(s, '/', 1) FROM unnest(p_subjects) s WHERE has_tenants ORDER BY 1);
  owner CONSTANT text := CASE cardinality(owners) WHEN 1 THEN owners[1] END;  -- NULL: all rows
  lo CONSTANT text := owner || '/';
  hi CONSTANT text := owner || '0';
  names text[];
  part record;
  span record;
  subjects text[];
  needles bytea[];
  numbers bigint[];
  valid_from bigint;
  refusals text[];
  mention text;
  timer_name text;
  own_streams text[];
  own_keys text[];
  own_commands text[];
  named_streams text[];
  envelope CONSTANT bytea := '\301DBPRIV';
  instance record;
BEGIN
  FOR instance IN
    SELECT s AS subject FROM unnest(p_subjects) s WHERE NOT EXISTS (
      SELECT FROM {schema}.erasures e JOIN {schema}.subject_keys k USING (subject) WHERE e.subject = s AND e.completed_at IS NULL AND k.erasure IS NOT NULL)
  LOOP
    RAISE 'subject % is not being forgotten: use `daybook forget`', quote_literal(instance.subject);
  END LOOP;
  -- Many tenants share one pass over all rows instead, because some tables have no index by tenant.
  IF cardinality(owners) BETWEEN 2 AND 16 THEN
    PERFORM {schema}.erase_all_copies(array_agg(s)) FROM unnest(p_subjects) s GROUP BY split_part(s, '/', 1) ORDER BY split_part(s, '/', 1);
    RETURN;
  END IF;
  SELECT array_agg(k.erasure), array_agg({schema}.subject_needle(convert_to(subject, 'UTF8'))),
         array_agg(subject) FILTER (WHERE k.had_key OR EXISTS (
           SELECT FROM {schema}.events v WHERE v.stream_id = ANY (e.streams) AND position({schema}.subject_needle(convert_to(subject, 'UTF8')) IN v.data) > 0))
    INTO numbers, needles, subjects FROM {schema}.erasures e JOIN {schema}.subject_keys k USING (subject) WHERE subject = ANY (p_subjects);
  IF numbers IS NULL THEN RETURN; END IF;
  own_streams := ARRAY(SELECT DISTINCT unnest(e.streams) FROM {schema}.erasures e WHERE e.subject = ANY (p_subjects));
  own_streams := ARRAY(SELECT DISTINCT e.stream_id FROM {schema}.events e WHERE e.stream_id = ANY (own_streams) AND {schema}.has_subject(e.data, needles));
  own_keys := own_streams || ARRAY(SELECT {schema}.target_key(s) FROM unnest(subjects) s UNION SELECT {schema}.target_key(substr(s, strpos(s, '-') + 1)) FROM unnest(own_streams) s);

  -- A snapshot of personal data is valid while its fingerprint has the number of its tenant's last erasure. Those of the
  -- tenant's other streams are carried over, if this call covers every erasure of the tenant since. Later ones of the
  -- subjects' streams may hold a field that had no tag yet.
  DELETE FROM {schema}.stream_snapshots s WHERE s.stream_id = ANY (own_streams);
  FOR part IN
    SELECT CASE WHEN has_tenants THEN split_part(k.subject, '/', 1) END AS tenant, max(k.erasure) AS n
      FROM {schema}.subject_keys k WHERE k.subject = ANY (p_subjects) GROUP BY 1 ORDER BY 1
  LOOP
    IF has_tenants THEN
      valid_from := (SELECT coalesce(max(k.erasure), 0) FROM (
        SELECT erasure FROM {schema}.subject_keys WHERE subject >= part.tenant || '/' AND subject < part.tenant || '0' OFFSET 0) k
        WHERE k.erasure < part.n AND k.erasure <> ALL (numbers));
    ELSE
      valid_from := (SELECT max(x - 1) FROM unnest(numbers) x WHERE x - 1 <> ALL (numbers));
    END IF;
    FOR span IN SELECT r.lo, r.hi FROM {schema}.tenant_ranges(part.tenant) r WHERE has_tenants UNION ALL SELECT NULL, NULL WHERE NOT has_tenants LOOP
      WITH stale AS (
        DELETE FROM {schema}.stream_snapshots s
         WHERE (NOT has_tenants OR s.stream_id >= span.lo AND s.stream_id < span.hi) AND substring(s.fingerprint FROM '\+e(\d+)$')::bigint < part.n RETURNING s.*)
      INSERT INTO {schema}.stream_snapshots (stream_id, fingerprint, version, position, content_type, data, taken_at)
      SELECT s.stream_id, regexp_replace(s.fingerprint, '\d+$', part.n::text), s.version, s.position, s.content_type, s.data, s.taken_at
        FROM stale s WHERE substring(s.fingerprint FROM '\+e(\d+)$')::bigint >= valid_from AND s.stream_id <> ALL (own_streams) ON CONFLICT DO NOTHING;
    END LOOP;
  END LOOP;

  IF subjects IS NULL THEN RETURN; END IF;
  names := {schema}.stored_sagas();

  -- A command concerns the subject if it carries its values or ran on one of its streams. If its operation names no
  -- stream, its target or the text of its refusal decides.
  refusals := ARRAY(SELECT DISTINCT left(o.reason, 200) FROM {schema}.outcomes o
                     WHERE (owner IS NULL OR o.scope >= lo AND o.scope < hi)
                       AND o.reason NOT IN ('', '[erased]') AND EXISTS (SELECT FROM unnest(o.streams) s WHERE s = ANY (own_streams)));
  own_commands := ARRAY(
    SELECT o.id::text FROM {schema}.operations o
     WHERE (owner IS NULL OR o.scope >= lo AND o.scope < hi) AND ({schema}.has_subject(substr(o.request, 33), needles) OR o.stream = ANY (own_streams)
        OR o.stream = '' AND o.state = 'refused' AND EXISTS (SELECT FROM unnest(refusals) t WHERE strpos(o.reason, t) > 0))
    UNION SELECT c.id::text
      FROM (SELECT o.id, o.key, o.data FROM {schema}.outbox o WHERE o.topic = 'commands' AND o.data IS NOT NULL AND (owner IS NULL OR o.tenant IN ('', owner))
            UNION ALL SELECT q.id, q.key, q.data FROM {schema}.queued_commands q WHERE (erasing.owner IS NULL OR q.owner = erasing.owner)
            UNION ALL SELECT s.command, {schema}.saga_target_key(s.key, s.target), s.data FROM {schema}.saga_commands s
             WHERE (owner IS NULL OR s.saga = ANY (names) AND s.key >= lo AND s.key < hi)) c
     WHERE {schema}.has_subject(c.data, needles)
        OR c.key = ANY (own_keys) AND NOT EXISTS (SELECT FROM {schema}.operations o WHERE o.id = c.id AND o.stream <> '' OFFSET 0));

  FOR instance IN
    WITH seen AS (SELECT e.id, e.position FROM {schema}.events e
                   WHERE e.stream_id = ANY (own_streams) AND ({schema}.has_subject(e.data, needles) OR position(envelope IN e.data) <> 1))
    SELECT s.saga, s.key, s.run FROM {schema}.sagas s
     WHERE (owner IS NULL OR s.saga = ANY (names) AND s.key >= lo AND s.key < hi) AND ({schema}.has_subject(s.data, needles) OR s.started_by IN (SELECT id FROM seen))
    UNION SELECT h.saga, h.key, h.run FROM {schema}.saga_history h
     WHERE (owner IS NULL OR h.saga = ANY (names) AND h.key >= lo AND h.key < hi) AND h.event IN (SELECT id FROM seen)
    UNION SELECT i.saga, i.key, i.run FROM {schema}.saga_inputs i
     WHERE (owner IS NULL OR i.saga = ANY (names) AND i.key >= lo AND i.key < hi) AND {schema}.has_subject(i.body, needles)
    UNION SELECT c.saga, c.key, c.run FROM {schema}.saga_commands c
     WHERE (owner IS NULL OR c.saga = ANY (names) AND c.key >= lo AND c.key < hi) AND (c.command::text = ANY (own_commands) OR c.position IN (SELECT position FROM seen))
    ORDER BY 1, 2, 3
  LOOP
    UPDATE {schema}.sagas s SET stuck_text = {schema}.redacted(s.stuck_text), progress = {schema}.redacted_progress(s.progress), revision = s.revision + 1
     WHERE (s.saga, s.key, s.run) = (instance.saga, instance.key, instance.run);
    UPDATE {schema}.saga_history h SET text = {schema}.redacted(h.text) WHERE (h.saga, h.key, h.run) = (instance.saga, instance.key, instance.run);
    UPDATE {schema}.saga_inputs i SET body = {schema}.redacted_input(i.body, 'reason', decode('a8', 'hex') || '[erased]'::bytea)
     WHERE (i.saga, i.key, i.run) = (instance.saga, instance.key, instance.run) AND i.kind = 'reply';
    UPDATE {schema}.saga_plan_items i SET result = '[erased]' FROM {schema}.saga_plans p
     WHERE p.plan = i.plan AND (p.saga, i.key, i.run) = (instance.saga, instance.key, instance.run) AND i.result <> '';
    UPDATE {schema}.saga_plans p SET arguments = '{}' FROM {schema}.saga_plan_items i -- an operator's answer is not encrypted
     WHERE p.plan = i.plan AND (p.saga, i.key, i.run) = (instance.saga, instance.key, instance.run) AND p.action = 'answer' AND p.state <> 'running';
    timer_name := concat(octet_length(instance.key), ':', instance.key, ':', instance.run);
    UPDATE {schema}.timers t SET error = '[erased]'
     WHERE t.queue = 'saga:' || instance.saga AND t.name >= timer_name || ':' AND t.name < timer_name || ';' AND t.error <> '';
    WITH sent AS (
      UPDATE {schema}.saga_commands c SET reason = {schema}.redacted(c.reason)
       WHERE (c.saga, c.key, c.run) = (instance.saga, instance.key, instance.run) RETURNING c.command)
    SELECT own_commands || array_agg(command::text) INTO own_commands FROM sent;
    -- An error that can quote the state names the instance as flow.Ref.String does. Only the part of the key that needs
    -- no escaping is compared.
    mention := substring(instance.key FROM '^[ !#-\[\]-~]{0,100}');
    mention := concat(instance.saga, ' "', mention, CASE mention WHEN instance.key THEN '"' END);
    UPDATE {schema}.letters l SET errors = '{[erased]}', first_errors = '{[erased]}'
     WHERE l.consumer = 'saga-' || instance.saga AND strpos(array_to_string(l.errors || l.first_errors, ' '), mention) > 0;
  END LOOP;

  -- A refusal with neither streams nor personal values could be about anyone.
  UPDATE {schema}.outcomes o SET reason = '[erased]'
   WHERE (owner IS NULL OR o.scope >= lo AND o.scope < hi) AND o.reason NOT IN ('', '[erased]') AND ({schema}.has_subject(substr(o.request, 33), needles)
      OR EXISTS (SELECT FROM unnest(o.streams) s WHERE s = ANY (own_streams))
      OR o.key = ANY (own_commands) OR o.streams = '{}' AND length(o.request) <= 32 AND NOT (has_tenants
    AND split_part(o.scope, '/', 1) NOT IN (SELECT split_part(x, '/', 1) FROM unnest(subjects) x)));

  -- The result of a command keeps its text if enough of the command is stored to show that it does not concern the subject.
  WITH unrelated AS MATERIALIZED (
    SELECT o.id::text FROM {schema}.outbox o WHERE o.topic = 'commands' AND o.data IS NOT NULL AND (owner IS NULL OR o.tenant IN ('', owner))
    UNION SELECT q.id::text FROM {schema}.queued_commands q WHERE (erasing.owner IS NULL OR q.owner = erasing.owner)
    UNION SELECT c.command::text FROM {schema}.saga_commands c WHERE (owner IS NULL OR c.saga = ANY (names) AND c.key >= lo AND c.key < hi)
    UNION SELECT o.id::text FROM {schema}.operations o WHERE (owner IS NULL OR o.scope >= lo AND o.scope < hi) AND o.request <> '' AND o.stream <> ''
    EXCEPT SELECT unnest(own_commands) UNION SELECT o.id::text FROM {schema}.operations o WHERE (has_tenants AND owner IS NULL
    AND split_part(o.scope, '/', 1) NOT IN (SELECT split_part(x, '/', 1) FROM unnest(subjects) x))),
  results AS (
    UPDATE {schema}.operations o SET reason = {schema}.redacted(o.reason), note = '', revision = o.revision + 1
     WHERE (owner IS NULL OR o.scope >= lo AND o.scope < hi)
       AND (o.reason <> {schema}.redacted(o.reason) OR o.note <> '') AND NOT EXISTS (SELECT FROM unrelated u WHERE u.id = o.id::text)),
  replies AS (
    UPDATE {schema}.outbox o SET data = {schema}.redacted_field(o.data, 'Reason')
     WHERE o.data IS NOT NULL AND (owner IS NULL OR o.tenant IN ('', owner))
       AND CASE o.type WHEN 'daybook.command.reply' THEN o.data <> {schema}.redacted_field(o.data, 'Reason') END
       AND NOT EXISTS (SELECT FROM unrelated u WHERE u.id = o.causation_id)),
  held_replies AS (
    UPDATE {schema}.held h SET data = {schema}.redacted_field(h.data, 'Reason')
     WHERE h.type = 'daybook.command.reply' AND (owner IS NULL OR h.tenant IN ('', owner)) AND NOT EXISTS (SELECT FROM unrelated u WHERE u.id = h.causation_id))
  UPDATE {schema}.letters l SET data = {schema}.redacted_field(l.data, 'Reason'), errors = '{[erased]}', first_errors = '{[erased]}'
   WHERE l.type = 'daybook.command.reply' AND (owner IS NULL OR l.tenant IN ('', owner)) AND NOT EXISTS (SELECT FROM unrelated u WHERE u.id = l.causation_id);

  -- A result without tags is removed if its command carries the subject's values, or its stream has the subject's ID.
  named_streams := ARRAY(SELECT s FROM unnest(own_streams) s WHERE substr(s, strpos(s, '-') + 1) = ANY (subjects));
  UPDATE {schema}.outcomes o SET result = '', content_type = ''
   WHERE (owner IS NULL OR o.scope >= lo AND o.scope < hi) AND o.result <> '' AND ({schema}.has_subject(substr(o.request, 33), needles)
      OR EXISTS (SELECT FROM unnest(o.streams) s WHERE s = ANY (named_streams)));
  WITH own AS MATERIALIZED (
    SELECT o.id FROM {schema}.operations o
     WHERE (owner IS NULL OR o.scope >= lo AND o.scope < hi) AND ({schema}.has_subject(substr(o.request, 33), needles) OR o.stream = ANY (named_streams))
    UNION SELECT o.id FROM {schema}.outbox o
     WHERE o.data IS NOT NULL AND (owner IS NULL OR o.tenant IN ('', owner)) AND o.topic = 'commands' AND position(envelope IN o.data) = 1 AND {schema}.has_subject(o.data, needles)
    UNION SELECT q.id FROM {schema}.queued_commands q
     WHERE (erasing.owner IS NULL OR q.owner = erasing.owner) AND position(envelope IN q.data) = 1 AND {schema}.has_subject(q.data, needles)
    UNION SELECT c.command FROM {schema}.saga_commands c
     WHERE (owner IS NULL OR c.saga = ANY (names) AND c.key >= lo AND c.key < hi) AND position(envelope IN c.data) = 1 AND {schema}.has_subject(c.data, needles)),
  results AS (
    UPDATE {schema}.operations o SET result = '', content_type = '', revision = o.revision + 1
     WHERE (owner IS NULL OR o.scope >= lo AND o.scope < hi) AND o.id IN (TABLE own) AND o.result <> '' AND position(envelope IN o.result) = 0),
  replies AS (
    UPDATE {schema}.outbox o SET data = {schema}.without_result(o.data)
     WHERE o.data IS NOT NULL AND (owner IS NULL OR o.tenant IN ('', owner))
       AND o.type = 'daybook.command.reply' AND o.causation_id IN (SELECT id::text FROM own) AND position(envelope IN o.data) = 0),
  buffered AS (
    UPDATE {schema}.saga_inputs i
       SET body = {schema}.redacted_input({schema}.redacted_input(i.body, 'result', decode('c400', 'hex')), 'content_type', decode('a0', 'hex'))
      FROM {schema}.saga_commands c
     WHERE c.command IN (TABLE own) AND (i.saga, i.key, i.run) = (c.saga, c.key, c.run) AND i.kind = 'reply'
       AND (owner IS NULL OR c.saga = ANY (names) AND c.key >= lo AND c.key < hi) AND (owner IS NULL OR i.saga = ANY (names) AND i.key >= lo AND i.key < hi)
       AND position(convert_to(c.command::text, 'UTF8') IN i.body) > 0 AND position(envelope IN i.body) = 0),
  held_replies AS (
    UPDATE {schema}.held h SET data = {schema}.without_result(h.data)
     WHERE h.type = 'daybook.command.reply' AND h.causation_id IN (SELECT id::text FROM own) AND position(envelope IN h.data) = 0)
  UPDATE {schema}.letters l SET data = {schema}.without_result(l.data)
   WHERE l.type = 'daybook.command.reply' AND l.causation_id IN (SELECT id::text FROM own) AND position(envelope IN l.data) = 0;

  -- The text of a deferred event is fixed, and its retry depends on it.
  UPDATE {schema}.letters l SET first_errors = '{[erased]}',
         errors = coalesce((SELECT array_agg(t) FROM unnest(l.errors) t WHERE t LIKE 'deferred: the active version %'), '{[erased]}')
   WHERE {schema}.has_subject(l.data, needles) OR l.stream_id = ANY (own_streams) OR l.sequence = ANY (own_keys) OR l.causation_id = ANY (own_commands);

  -- Nothing links these texts to a subject.
  UPDATE {schema}.schedule_firings SET error = '[erased]' WHERE failures > 0 AND error NOT IN ('', '[erased]');
  UPDATE {schema}.timers SET error = '[erased]' WHERE (queue < 'saga:' OR queue >= 'saga;') AND error NOT IN ('', '[erased]');
  UPDATE {schema}.consumers SET reason = '[erased]' WHERE state = 'stopped';
  UPDATE {schema}.projection_versions SET problem = {schema}.redacted(problem) WHERE problem ~ '^(blocked|inline|the switch failed): ';
  UPDATE {schema}.projection_checks SET report = NULL, repair_key = NULL, error = 'a subject was forgotten meanwhile: try again' WHERE ended_at IS NOT NULL;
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

-- Removes a batch of a tenant's 'copies' or 'streams', and reports whether that part is done. The part 'end' records the
-- result. Streams shrink from their end, so the store is consistent after every batch.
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
      ('stream_snapshots', '{schema}.tenant_of(stream_id) = $1'), ('snapshots', '{schema}.tenant_of(stream_id) = $1')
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
  ELSIF p_part = 'end' THEN
    UPDATE {schema}.consumers SET reason = '[erased]' WHERE state = 'stopped' OR strpos(reason, mention) > 0;
    UPDATE {schema}.projection_versions SET problem = {schema}.redacted(problem) WHERE problem ~ '^(blocked|inline|the switch failed): ';
    UPDATE {schema}.projection_checks SET report = NULL, repair_key = NULL, error = 'a tenant was deleted meanwhile: try again', ended_at = coalesce(ended_at, now());
    -- A job without a tenant can read the data of any.
    UPDATE {schema}.schedule_firings SET error = '[erased]' WHERE tenant = '' AND failures > 0 AND error NOT IN ('', '[erased]');
    UPDATE {schema}.timers SET error = '[erased]' WHERE tenant = '' AND error NOT IN ('', '[erased]');
    DELETE FROM {schema}.findings WHERE strpos(list::text, mention) > 0;
    UPDATE {schema}.tenants t SET secret = uuid_send(gen_random_uuid()) || uuid_send(gen_random_uuid()), state = replace(t.state, 'deleting', 'deleted')
     WHERE t.name = owner;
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

-- Names up to five kinds of a tenant's unfinished work. Messages count until the relay and every subscriber of their
-- topic have passed them. An inbox serves the tenants of all shards, so its blocked keys neither count nor move. Nor do
-- those of a projection version that is not active. The tenant '' is a store without tenants.
CREATE OR REPLACE FUNCTION {schema}.tenant_command_work(tenant text)
 RETURNS SETOF text
 LANGUAGE plpgsql
 STABLE
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_custom_plan'
AS $function$
BEGIN
  RETURN QUERY
  WITH floors AS (SELECT g.consumer, g.version, min(g.floor) AS floor FROM {schema}.segments g GROUP BY 1, 2),
  readers AS (
    SELECT s.topic, greatest(f.floor, s.start_position) AS floor FROM {schema}.subscribers s JOIN floors f USING (consumer, version) WHERE s.state = 'following'
    UNION ALL SELECT NULL, f.floor FROM floors f WHERE f.consumer = 'outbox-relay')
  SELECT w.kind || ': ' || w.n || w.remedy FROM (VALUES
    ('queued commands', (
      SELECT count(*) FROM (
        SELECT m.id FROM {schema}.outbox m
         WHERE m.topic = 'commands' AND $1 IN ('', m.tenant) AND m.first_position > coalesce((SELECT f.floor FROM floors f WHERE f.consumer = 'commands' AND f.version = 1), 0)
        UNION SELECT q.id FROM {schema}.queued_commands q WHERE $1 = '' OR q.owner = $1) e
       WHERE (SELECT o.finished_at FROM {schema}.operations o WHERE o.id = e.id) IS NULL
         AND coalesce((SELECT c.state FROM {schema}.saga_commands c WHERE c.command = e.id), 'sent') = 'sent'), ' (see `daybook command list`)'),
    ('failed commands', (SELECT count(*) FROM {schema}.failed_commands f WHERE $1 IN ('', f.tenant)), ' (retry or cancel them; see `daybook command list`)'),
    ('blocked keys', (SELECT count(*) FROM (SELECT p.consumer, p.version, p.sequence FROM {schema}.parked p UNION SELECT h.consumer, h.version, h.sequence FROM {schema}.held h) k
                       WHERE (k.consumer, k.version) NOT IN (SELECT v.consumer, v.version FROM {schema}.projection_versions v WHERE v.role <> 'active')
                         AND ($1 = '' OR {schema}.tenant_of(k.sequence) = $1 AND k.consumer NOT IN (SELECT c.consumer FROM {schema}.consumers c WHERE c.kind = 'inbox'))),
      ' (see `daybook deadletter list`)'),
    ('undelivered messages', (
      SELECT count(*) FROM {schema}.outbox e
       WHERE e.topic <> 'commands' AND e.first_position >= (SELECT min(r.floor) FROM readers r) >> 12 << 12 AND $1 IN ('', {schema}.tenant_of(e.key))
         AND EXISTS (SELECT FROM readers r WHERE coalesce(r.topic = e.topic, true) AND r.floor < e.last_position)), ' (see `daybook status`)')
  ) w(kind, n, remedy) WHERE w.n > 0;
END $function$;

-- Moves on when it is time. A part of turn s is written until turn s + 1 begins, and emptied as turn s + 2 does. A turn
-- lasts a quarter longer than `keep`, since a transaction that has begun in turn s may commit after it. What cannot be
-- emptied is kept, and the turn lasts longer.
--
-- A tenant whose commands have waited since an earlier turn keeps its keys: they are copied to the other part. A long
-- suspension therefore need not delay the rotation for all tenants.
CREATE OR REPLACE FUNCTION {schema}.turn_outcomes(keep interval, now timestamp with time zone DEFAULT clock_timestamp())
 RETURNS boolean
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
 SET lock_timeout TO '50ms'
AS $function$
DECLARE
  t       record;
  emptied smallint;
  waiting text;
BEGIN
  IF keep IS NULL OR keep < interval '1 second' THEN
    RAISE EXCEPTION 'daybook: turn_outcomes: keep is %, shorter than a second', keep USING ERRCODE = 'DB001';
  END IF;
  SELECT o.turn, o.since INTO t FROM {schema}.outcome_turn o WHERE o.singleton FOR UPDATE SKIP LOCKED;
  IF NOT FOUND OR now < t.since + keep * 1.25 THEN
    RETURN false;
  END IF;
  emptied := (t.turn + 1) % 2;
  FOR waiting IN
    SELECT w.owner FROM (SELECT DISTINCT q.owner FROM {schema}.queued_commands q WHERE q.owner <> '' AND q.recorded_at < t.since) w
     WHERE {schema}.tenant_state(w.owner) IN ('active', 'suspended', 'draining')
  LOOP
    EXECUTE format('LOCK TABLE {schema}.%I IN SHARE MODE', 'outcomes_' || emptied); -- an erasure would miss the copies
    INSERT INTO {schema}.outcomes (part, scope, key, call, request, kind, code, reason, content_type, result, streams, versions, events, stored_at)
    SELECT 1 - emptied, o.scope, o.key, o.call, o.request, o.kind, o.code, o.reason, o.content_type, o.result, o.streams, o.versions, o.events, o.stored_at
      FROM {schema}.outcomes o WHERE o.part = emptied AND o.scope >= waiting || '/' AND o.scope < waiting || '0' ON CONFLICT DO NOTHING;
  END LOOP;
  EXECUTE format('TRUNCATE {schema}.%I', 'outcomes_' || emptied);
  UPDATE {schema}.outcome_turn o SET turn = o.turn + 1, since = now WHERE o.singleton;
  RETURN true;
EXCEPTION WHEN lock_not_available THEN
  RETURN false; -- somebody reads it: next time
END $function$;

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
      SELECT FROM {schema}.erasures e JOIN {schema}.subject_keys k USING (subject) WHERE e.subject = s AND k.erasure IS NOT NULL
       AND (e.completed_at IS NULL OR has_tenants AND e.statistics_kept IS NULL))  -- before schema 63, it has missed queued commands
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
     WHERE (owner IS NULL OR o.scope >= lo AND o.scope < hi) AND ({schema}.has_subject(substr(o.request, 33), needles)
        OR {schema}.operation_stream(o.scope, o.stream, has_tenants) = ANY (own_streams)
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
     WHERE (owner IS NULL OR o.scope >= lo AND o.scope < hi) AND ({schema}.has_subject(substr(o.request, 33), needles)
        OR {schema}.operation_stream(o.scope, o.stream, has_tenants) = ANY (named_streams))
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

-- Personal fields are encrypted with a key per subject. Destroying the key erases them.
--
-- Serves programs from version 4 on.

CREATE TABLE {schema}.keyring (
  one      boolean PRIMARY KEY DEFAULT true CHECK (one),
  id       uuid,                       -- named by encrypted payloads; NULL until the keys are first opened
  root     bytea,                      -- the Tink keyset that wraps the subjects' keys, wrapped by the KMS
  erasures bigint NOT NULL DEFAULT 0,  -- the number of forgotten subjects
  CHECK ((id IS NULL) = (root IS NULL))
);
INSERT INTO {schema}.keyring DEFAULT VALUES;

-- Rows are never deleted, so a forgotten subject cannot get a new key.
CREATE TABLE {schema}.subject_keys (
  subject text COLLATE "C" PRIMARY KEY,
  wrapped bytea,                       -- a Tink keyset, wrapped by keyring.root; NULL once forgotten
  erasure bigint,                      -- keyring.erasures after the subject was forgotten
  had_key boolean NOT NULL DEFAULT true, -- false if it was forgotten before it had any value
  CHECK ((wrapped IS NULL) <> (erasure IS NULL))
);
CREATE INDEX subject_keys_erasure ON {schema}.subject_keys (erasure) WHERE erasure IS NOT NULL;
-- ANALYZE would copy keys to pg_statistic, where they would outlive an erasure.
ALTER TABLE {schema}.subject_keys ALTER wrapped SET STATISTICS 0;

-- Existing roles need no new grants. Those that may read or append events get the matching rights on the keys.
DO $$
DECLARE
  g record;
BEGIN
  FOR g IN SELECT x.privilege_type, CASE x.grantee WHEN 0 THEN 'PUBLIC' ELSE x.grantee::regrole::text END AS role
             FROM pg_class c, aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) x
            WHERE c.oid = '{schema}.events'::regclass AND x.privilege_type IN ('SELECT', 'INSERT') LOOP
    EXECUTE format('GRANT %s ON {schema}.keyring, {schema}.subject_keys TO %s',
      CASE g.privilege_type WHEN 'SELECT' THEN 'SELECT' ELSE 'INSERT, UPDATE' END, g.role);
  END LOOP;
END $$;

-- The audit trail and progress of Forget. Rows are never deleted.
CREATE TABLE {schema}.erasures (
  subject      text COLLATE "C" PRIMARY KEY,
  number       bigint NOT NULL,                   -- keyring.erasures after the key was destroyed
  actor        text NOT NULL,
  reason       text NOT NULL,
  requested_at timestamptz NOT NULL,
  phase        text NOT NULL DEFAULT 'keys',      -- then 'transactions', 'copies', 'projections', 'done'
  leases_end   timestamptz,                       -- no process uses the key after this time
  transactions text[] NOT NULL DEFAULT '{}',      -- those that were open at that time
  streams      text[] NOT NULL DEFAULT '{}',      -- with events of the subject; cleared on completion
  events       bigint NOT NULL DEFAULT 0,
  unencrypted  bigint NOT NULL DEFAULT 0,         -- events of tagged types that were stored without encryption
  completed_at timestamptz
);
CREATE INDEX erasures_open ON {schema}.erasures (number) WHERE completed_at IS NULL;

-- Builds whose tables may still hold values of a forgotten subject.
CREATE TABLE {schema}.projection_erasures (
  consumer text COLLATE "C" NOT NULL,
  version  int NOT NULL,
  subject  text COLLATE "C" NOT NULL,
  error    text NOT NULL DEFAULT '', -- of the last call of OnForget
  PRIMARY KEY (consumer, version, subject),
  FOREIGN KEY (consumer, version) REFERENCES {schema}.consumers ON DELETE CASCADE
);

-- 'callback' if the definition has OnForget, else 'rebuild' if its events have personal fields.
ALTER TABLE {schema}.projection_versions ADD COLUMN on_erasure text NOT NULL DEFAULT '';

-- Keeps only the prefixes that code parses.
CREATE FUNCTION {schema}.redacted(t text) RETURNS text LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE t WHEN '' THEN '' ELSE concat(
    substring(t FROM '^(failed|expired|refused|blocked|inline|the switch failed|what was kept for it failed|timer \S+ failed \d+ times)') || ': ',
    '[erased]') END
$$;

-- Replaces the string or bytes that follow a key in a MessagePack map, by default with the string "[erased]".
CREATE FUNCTION {schema}.redacted_field(data bytea, field bytea, encoded bytea DEFAULT decode('a8', 'hex') || '[erased]'::bytea) RETURNS bytea
LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  key_at int := position(set_byte('\x00', 0, 160 + length(field)) || field IN data);
  value_at int := key_at + length(field); -- counted from 0
  tag int;
  width int;
  size int;
BEGIN
  IF key_at = 0 OR value_at >= length(data) THEN RETURN data; END IF;
  tag := get_byte(data, value_at);
  width := CASE WHEN tag BETWEEN 161 AND 191 THEN 0 WHEN tag BETWEEN 217 AND 219 THEN 1 << (tag - 217)
                WHEN tag BETWEEN 196 AND 198 THEN 1 << (tag - 196) END;
  IF width IS NULL THEN RETURN data; END IF;
  size := CASE width WHEN 0 THEN tag - 160 ELSE 0 END;
  FOR i IN 1 .. width LOOP
    size := size * 256 + get_byte(data, value_at + i);
  END LOOP;
  RETURN overlay(data PLACING encoded FROM value_at + 1 FOR 1 + width + size);
END $$;

CREATE FUNCTION {schema}.without_result(reply bytea) RETURNS bytea LANGUAGE sql IMMUTABLE AS $$
  SELECT {schema}.redacted_field({schema}.redacted_field(reply, 'Result', decode('c400', 'hex')), 'ContentType', decode('a0', 'hex'))
$$;

-- Redacts the texts in sagas.progress. The pattern works on JSON text, because jsonb rejects \u0000.
CREATE FUNCTION {schema}.redacted_progress(progress bytea) RETURNS bytea LANGUAGE sql IMMUTABLE AS $$
  SELECT convert_to(regexp_replace(convert_from(progress, 'UTF8'),
    '([{,]"(?:text":"(?:(?:failed|expired|refused): )?|stuck:(?:[^"\\]|\\.)*":"[a-z_]*\\n|standing:(?:[^"\\]|\\.)*":"))(?:[^"\\]|\\.)*"',
    '\1[erased]"', 'g'), 'UTF8')
$$;

-- Removes the unencrypted copies that the store may hold of a forgotten subject's values: snapshots and error texts.
-- It runs as the owner, because workers cannot update outcomes or the outbox. Workers can write to erasures, so it checks
-- that the key is destroyed and that the listed streams are the subject's.
CREATE FUNCTION {schema}.erase_copies(p_subject text) RETURNS void LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_custom_plan SET standard_conforming_strings = on AS $$
DECLARE
  id_bytes CONSTANT bytea := convert_to(p_subject, 'UTF8');
  -- Occurs in every payload of the subject: 0xc1, the length of its ID as a varint, and the ID.
  needle CONSTANT bytea := CASE WHEN length(id_bytes) < 128 THEN set_byte('\xc100', 1, length(id_bytes))
    ELSE set_byte(set_byte('\xc10000', 1, 128 + length(id_bytes) % 128), 2, length(id_bytes) / 128) END || id_bytes;
  n bigint;
  known boolean;
  refusals text[];
  mention text;
  own_streams text[];
  own_keys text[];
  own_commands text[];
  named_streams text[];
  envelope CONSTANT bytea := '\301DBPRIV';
  instance record;
BEGIN
  SELECT k.erasure, k.had_key, e.streams INTO n, known, own_streams FROM {schema}.erasures e JOIN {schema}.subject_keys k USING (subject)
   WHERE e.subject = p_subject AND e.completed_at IS NULL;
  IF n IS NULL THEN RAISE 'subject % is not being forgotten: use `daybook forget`', quote_literal(p_subject); END IF;
  own_streams := ARRAY(SELECT DISTINCT e.stream_id FROM {schema}.events e WHERE e.stream_id = ANY (own_streams) AND position(needle IN e.data) > 0);
  own_keys := own_streams || p_subject || ARRAY(SELECT substr(s, strpos(s, '-') + 1) FROM unnest(own_streams) s);

  -- A snapshot of personal data is valid for the erasure count in its fingerprint. Those of other streams are carried over.
  WITH stale AS (
    DELETE FROM {schema}.stream_snapshots s
     WHERE coalesce(substring(s.fingerprint FROM '\+e(\d+)$')::bigint < n, s.stream_id = ANY (own_streams)) RETURNING s.*)
  INSERT INTO {schema}.stream_snapshots (stream_id, fingerprint, version, position, content_type, data, taken_at)
  SELECT s.stream_id, regexp_replace(s.fingerprint, '\d+$', n::text), s.version, s.position, s.content_type, s.data, s.taken_at
    FROM stale s WHERE s.fingerprint LIKE '%+e' || n - 1 AND s.stream_id <> ALL (own_streams) ON CONFLICT DO NOTHING;

  IF NOT known AND own_streams = '{}' THEN RETURN; END IF;

  -- A command concerns the subject if it carries its values or ran on one of its streams. If its operation names no
  -- stream, its target or the text of its refusal decides.
  refusals := ARRAY(SELECT DISTINCT left(o.reason, 200) FROM {schema}.outcomes o WHERE o.streams && own_streams AND o.reason NOT IN ('', '[erased]'));
  own_commands := ARRAY(
    SELECT o.id::text FROM {schema}.operations o
     WHERE position(needle IN substr(o.request, 33)) > 0 OR o.stream = ANY (own_streams)
        OR o.stream = '' AND o.state = 'refused' AND EXISTS (SELECT FROM unnest(refusals) t WHERE strpos(o.reason, t) > 0)
    UNION SELECT c.id::text
      FROM (SELECT o.id, o.key, o.data FROM {schema}.outbox o WHERE o.topic = 'commands'
            UNION ALL SELECT s.command, s.target, s.data FROM {schema}.saga_commands s) c
     WHERE position(needle IN c.data) > 0
        OR c.key = ANY (own_keys) AND NOT EXISTS (SELECT FROM {schema}.operations o WHERE o.id = c.id AND o.stream <> ''));

  FOR instance IN
    WITH seen AS (SELECT e.id, e.position FROM {schema}.events e
                   WHERE e.stream_id = ANY (own_streams) AND (position(needle IN e.data) > 0 OR position(envelope IN e.data) <> 1))
    SELECT s.saga, s.key, s.run FROM {schema}.sagas s WHERE position(needle IN s.data) > 0 OR s.started_by IN (SELECT id FROM seen)
    UNION SELECT h.saga, h.key, h.run FROM {schema}.saga_history h WHERE h.event IN (SELECT id FROM seen)
    UNION SELECT i.saga, i.key, i.run FROM {schema}.saga_inputs i WHERE position(needle IN i.body) > 0
    UNION SELECT c.saga, c.key, c.run FROM {schema}.saga_commands c
           WHERE c.command::text = ANY (own_commands) OR c.position IN (SELECT position FROM seen)
    ORDER BY 1, 2, 3
  LOOP
    UPDATE {schema}.sagas s SET stuck_text = {schema}.redacted(s.stuck_text), progress = {schema}.redacted_progress(s.progress), revision = s.revision + 1
     WHERE (s.saga, s.key, s.run) = (instance.saga, instance.key, instance.run);
    UPDATE {schema}.saga_history h SET text = {schema}.redacted(h.text) WHERE (h.saga, h.key, h.run) = (instance.saga, instance.key, instance.run);
    UPDATE {schema}.saga_inputs i SET body = {schema}.redacted_field(i.body, 'reason')
     WHERE (i.saga, i.key, i.run) = (instance.saga, instance.key, instance.run) AND i.kind = 'reply';
    UPDATE {schema}.saga_plan_items i SET result = '[erased]' FROM {schema}.saga_plans p
     WHERE p.plan = i.plan AND (p.saga, i.key, i.run) = (instance.saga, instance.key, instance.run) AND i.result <> '';
    UPDATE {schema}.saga_plans p SET arguments = '{}' FROM {schema}.saga_plan_items i -- an operator's answer is not encrypted
     WHERE p.plan = i.plan AND (p.saga, i.key, i.run) = (instance.saga, instance.key, instance.run) AND p.action = 'answer' AND p.state <> 'running';
    UPDATE {schema}.timers t SET error = '[erased]'
     WHERE t.queue = 'saga:' || instance.saga AND t.error <> ''
       AND starts_with(t.name, concat(octet_length(instance.key), ':', instance.key, ':', instance.run, ':'));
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
   WHERE o.reason NOT IN ('', '[erased]') AND (position(needle IN substr(o.request, 33)) > 0 OR o.streams && own_streams
      OR o.key = ANY (own_commands) OR o.streams = '{}' AND length(o.request) <= 32);

  -- The result of a command keeps its text if enough of the command is stored to show that it does not concern the subject.
  WITH unrelated AS MATERIALIZED (
    SELECT o.id::text FROM {schema}.outbox o WHERE o.topic = 'commands'
    UNION SELECT c.command::text FROM {schema}.saga_commands c
    UNION SELECT o.id::text FROM {schema}.operations o WHERE o.request <> '' AND o.stream <> ''
    EXCEPT SELECT unnest(own_commands)),
  results AS (
    UPDATE {schema}.operations o SET reason = {schema}.redacted(o.reason), note = '', revision = o.revision + 1
     WHERE (o.reason <> {schema}.redacted(o.reason) OR o.note <> '') AND NOT EXISTS (SELECT FROM unrelated u WHERE u.id = o.id::text)),
  replies AS (
    UPDATE {schema}.outbox o SET data = {schema}.redacted_field(o.data, 'Reason')
     WHERE CASE o.type WHEN 'daybook.command.reply' THEN o.data <> {schema}.redacted_field(o.data, 'Reason') END
       AND NOT EXISTS (SELECT FROM unrelated u WHERE u.id = o.causation_id)),
  held_replies AS (
    UPDATE {schema}.held h SET data = {schema}.redacted_field(h.data, 'Reason')
     WHERE h.type = 'daybook.command.reply' AND NOT EXISTS (SELECT FROM unrelated u WHERE u.id = h.causation_id))
  UPDATE {schema}.letters l SET data = {schema}.redacted_field(l.data, 'Reason'), errors = '{[erased]}', first_errors = '{[erased]}'
   WHERE l.type = 'daybook.command.reply' AND NOT EXISTS (SELECT FROM unrelated u WHERE u.id = l.causation_id);

  -- A result without tags is removed if its command carries the subject's values, or its stream has the subject's ID.
  named_streams := ARRAY(SELECT s FROM unnest(own_streams) s WHERE substr(s, strpos(s, '-') + 1) = p_subject);
  UPDATE {schema}.outcomes o SET result = '', content_type = ''
   WHERE o.result <> '' AND (position(needle IN substr(o.request, 33)) > 0 OR o.streams && named_streams);
  WITH own AS MATERIALIZED (
    SELECT o.id FROM {schema}.operations o WHERE position(needle IN substr(o.request, 33)) > 0 OR o.stream = ANY (named_streams)
    UNION SELECT o.id FROM {schema}.outbox o WHERE o.topic = 'commands' AND position(envelope IN o.data) = 1 AND position(needle IN o.data) > 0
    UNION SELECT c.command FROM {schema}.saga_commands c WHERE position(envelope IN c.data) = 1 AND position(needle IN c.data) > 0),
  results AS (
    UPDATE {schema}.operations o SET result = '', content_type = '', revision = o.revision + 1
     WHERE o.id IN (TABLE own) AND o.result <> '' AND position(envelope IN o.result) = 0),
  replies AS (
    UPDATE {schema}.outbox o SET data = {schema}.without_result(o.data)
     WHERE o.type = 'daybook.command.reply' AND o.causation_id IN (SELECT id::text FROM own) AND position(envelope IN o.data) = 0),
  held_replies AS (
    UPDATE {schema}.held h SET data = {schema}.without_result(h.data)
     WHERE h.type = 'daybook.command.reply' AND h.causation_id IN (SELECT id::text FROM own) AND position(envelope IN h.data) = 0)
  UPDATE {schema}.letters l SET data = {schema}.without_result(l.data)
   WHERE l.type = 'daybook.command.reply' AND l.causation_id IN (SELECT id::text FROM own) AND position(envelope IN l.data) = 0;

  -- The text of a deferred event is fixed, and its retry depends on it.
  UPDATE {schema}.letters l SET first_errors = '{[erased]}',
         errors = coalesce((SELECT array_agg(t) FROM unnest(l.errors) t WHERE t LIKE 'deferred: the active version %'), '{[erased]}')
   WHERE position(needle IN l.data) > 0 OR l.stream_id = ANY (own_streams) OR l.sequence = ANY (own_keys) OR l.causation_id = ANY (own_commands);

  -- Nothing links these texts to a subject.
  UPDATE {schema}.schedule_firings SET error = '[erased]' WHERE failures > 0 AND error NOT IN ('', '[erased]');
  UPDATE {schema}.timers SET error = '[erased]' WHERE queue NOT LIKE 'saga:%' AND error NOT IN ('', '[erased]');
  UPDATE {schema}.consumers SET reason = '[erased]' WHERE state = 'stopped';
  UPDATE {schema}.projection_versions SET problem = {schema}.redacted(problem) WHERE problem ~ '^(blocked|inline|the switch failed): ';
  UPDATE {schema}.projection_checks SET report = NULL, repair_key = NULL, error = 'a subject was forgotten meanwhile: try again' WHERE ended_at IS NOT NULL;
END $$;
REVOKE EXECUTE ON FUNCTION {schema}.erase_copies(text) FROM PUBLIC;

DO $$
DECLARE
  g record;
BEGIN
  FOR g IN SELECT x.privilege_type, CASE x.grantee WHEN 0 THEN 'PUBLIC' ELSE x.grantee::regrole::text END AS role
             FROM pg_class c, aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) x
            WHERE c.oid = '{schema}.consumers'::regclass AND x.privilege_type IN ('SELECT', 'UPDATE') LOOP
    EXECUTE format(CASE g.privilege_type WHEN 'SELECT' THEN 'GRANT SELECT ON {schema}.erasures, {schema}.projection_erasures TO %1$s' ELSE
      'GRANT INSERT, UPDATE (phase, leases_end, transactions, streams, events, unencrypted, completed_at) ON {schema}.erasures TO %1$s;
       GRANT INSERT, UPDATE, DELETE ON {schema}.projection_erasures TO %1$s;
       GRANT EXECUTE ON FUNCTION {schema}.erase_copies(text) TO %1$s' END, g.role);
  END LOOP;
END $$;

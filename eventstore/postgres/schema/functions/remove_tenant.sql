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

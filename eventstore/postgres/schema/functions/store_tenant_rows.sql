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

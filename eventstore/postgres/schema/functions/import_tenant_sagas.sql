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

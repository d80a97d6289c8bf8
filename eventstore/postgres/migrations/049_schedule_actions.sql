-- Lets operators run, pause, resume and remove scheduled jobs, and records who did so.
--
-- Serves programs from version 33 on.

ALTER TABLE {schema}.schedules
  ADD COLUMN paused_at timestamptz,  -- NULL unless an operator has paused the job for this tenant alone
  ADD COLUMN held_slot timestamptz;  -- the next slot of a paused schedule, whose next_slot is in the year 9000; otherwise NULL

ALTER TABLE {schema}.schedule_firings
  ADD COLUMN requested_at timestamptz;  -- NULL unless an operator has started or repeated the firing

-- The jobs that are paused for all tenants, including later ones.
CREATE TABLE {schema}.paused_jobs (
  job       text COLLATE "C" PRIMARY KEY,
  paused_at timestamptz NOT NULL DEFAULT clock_timestamp()
);

-- What operators have done to scheduled jobs. The rows outlive the job.
CREATE TABLE {schema}.schedule_actions (
  id     uuid PRIMARY KEY DEFAULT gen_random_uuid(),
  job    text COLLATE "C" NOT NULL,
  tenant text COLLATE "C" NOT NULL,  -- '' for an action on the whole job
  action text NOT NULL,              -- run, pause, resume or remove
  actor  text NOT NULL,
  reason text NOT NULL,
  result text NOT NULL,              -- a description that names no tenant
  at     timestamptz NOT NULL DEFAULT clock_timestamp()
);
CREATE INDEX schedule_actions_history ON {schema}.schedule_actions (job, at);

-- Existing roles need no new grants.
SELECT {schema}.copy_grants('{schema}.schedules', '{schema}.paused_jobs'),
       {schema}.copy_grants('{schema}.schedules', '{schema}.schedule_actions');

-- Keeps the next slot of a paused schedule in held_slot, and shows the runners one that is never due. A pause thus also
-- binds release b12a9cb, which knows nothing of it. Who changes a pause locks the table first, and then updates the rows.
CREATE FUNCTION {schema}.hold_paused_schedule() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  never      CONSTANT timestamptz := '9000-01-01 00:00:00+00';
  job_paused CONSTANT boolean := EXISTS (SELECT FROM {schema}.paused_jobs p WHERE p.job = NEW.job);
  slot       CONSTANT timestamptz := coalesce(nullif(NEW.next_slot, never), NEW.held_slot, never);
BEGIN
  IF TG_OP = 'INSERT' THEN
    -- A tenant that moves here from a shard on which its job is paused stays paused.
    IF NEW.held_slot IS NOT NULL AND NOT job_paused THEN
      NEW.paused_at := coalesce(NEW.paused_at, clock_timestamp());
    END IF;
    -- ON CONFLICT DO UPDATE needs the slot that was proposed.
    IF EXISTS (SELECT FROM {schema}.schedules s WHERE s.job = NEW.job AND s.tenant = NEW.tenant) THEN
      RETURN NEW;
    END IF;
  END IF;
  IF job_paused OR NEW.paused_at IS NOT NULL THEN
    NEW.next_slot := never;
    NEW.held_slot := slot;
  ELSE
    NEW.next_slot := slot;
    NEW.held_slot := NULL;
  END IF;
  RETURN NEW;
END $$;
REVOKE EXECUTE ON FUNCTION {schema}.hold_paused_schedule() FROM PUBLIC;

CREATE TRIGGER hold_paused_schedule BEFORE INSERT OR UPDATE OF next_slot, paused_at ON {schema}.schedules
  FOR EACH ROW EXECUTE FUNCTION {schema}.hold_paused_schedule();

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
                                                paused_at = excluded.paused_at, held_slot = excluded.held_slot RETURNING job, next_slot),
  firings AS (
    INSERT INTO {schema}.schedule_firings SELECT x.* FROM i, jsonb_populate_record(NULL::{schema}.schedule_firings, i.data) x WHERE i.name = 'schedule_firings'
        ON CONFLICT DO NOTHING RETURNING job, slot, ended_at)
  INSERT INTO {schema}.timers AS t (queue, name, tenant, due_at, visible_at)
  SELECT 'schedules', job || '/' || $1, $1, next_slot, next_slot FROM jobs
  UNION ALL
  SELECT 'schedule:' || job, $1 || to_char(slot AT TIME ZONE 'UTC', '"@"YYYY-MM-DD"T"HH24:MI:SS"Z"'), $1, slot, slot FROM firings WHERE ended_at IS NULL
      ON CONFLICT (queue, name) DO UPDATE SET due_at = excluded.due_at, visible_at = excluded.visible_at, token = t.token + 1, owner = '' $function$;

-- The tenant must be deleting or have left, so that sagas skip its events.
CREATE OR REPLACE FUNCTION {schema}.purge_tenant_sagas(tenant text)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
DECLARE
  names text[] := ARRAY(SELECT n.saga FROM {schema}.saga_names n);
  low   text := $1 || '/';
  high  text := $1 || '0';
  plans uuid[];
BEGIN
  IF $1 = '' THEN RETURN; END IF;
  -- Wait for the saga transactions that saw an earlier state of the tenant. The exception releases the lock at once.
  BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended('daybook saga tenants ' || '{schema}.sagas'::regclass::oid, 0));
    RAISE EXCEPTION 'done';
  EXCEPTION WHEN raise_exception THEN NULL;
  END;
  WITH gone AS (DELETE FROM {schema}.saga_plan_items i WHERE i.key >= low AND i.key < high RETURNING i.plan)
  SELECT array_agg(DISTINCT plan) INTO plans FROM gone;
  DELETE FROM {schema}.saga_plans p WHERE p.plan = ANY (plans) AND NOT EXISTS (SELECT FROM {schema}.saga_plan_items i WHERE i.plan = p.plan);
  UPDATE {schema}.saga_plans p SET selection = '[erased]' WHERE strpos(p.selection, '"' || low) > 0;
  DELETE FROM {schema}.sagas x WHERE x.saga = ANY (names) AND x.key >= low AND x.key < high;
  DELETE FROM {schema}.saga_history x WHERE x.saga = ANY (names) AND x.key >= low AND x.key < high;
  DELETE FROM {schema}.saga_commands x WHERE x.saga = ANY (names) AND x.key >= low AND x.key < high;
  DELETE FROM {schema}.saga_inputs x WHERE x.saga = ANY (names) AND x.key >= low AND x.key < high;
  DELETE FROM {schema}.schedules x WHERE x.tenant = $1;
  DELETE FROM {schema}.timers x WHERE x.tenant = $1 AND x.tenant <> '';
  DELETE FROM {schema}.schedule_firings x WHERE x.tenant = $1;
  DELETE FROM {schema}.schedule_actions x WHERE x.tenant = $1;
END $function$;

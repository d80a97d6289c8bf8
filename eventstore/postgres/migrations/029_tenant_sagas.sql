-- Tenants: sagas, timers and schedules. The key of a tenant's instance is "tenant/key".
--
-- Serves programs from version 4 on.

-- In a store without tenants, the column is empty, and so is the index.
ALTER TABLE {schema}.timers ADD COLUMN tenant text COLLATE "C" NOT NULL DEFAULT '';
CREATE INDEX timers_tenant ON {schema}.timers (tenant, queue, visible_at) WHERE tenant <> '';

-- Runners park the due timers of a paused tenant 270 years ahead. Any change of its state returns them to their queues.
-- Saga timers are also postponed by the time for which the tenant could not write.
CREATE FUNCTION {schema}.resume_tenant_timers() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  parked CONSTANT interval := interval '2365200 hours';
BEGIN
  WITH found AS MATERIALIZED (
    SELECT t.queue, t.name, t.owner <> '' OR t.visible_at = t.due_at + parked AS released,
           make_interval(secs => CASE WHEN starts_with(t.queue, 'saga:') AND OLD.state <> 'draining'
                                      THEN greatest(extract(epoch FROM NEW.since - greatest(OLD.since, t.set_at)), 0) ELSE 0 END) AS shift
      FROM {schema}.timers t
     WHERE t.tenant = NEW.name AND t.tenant <> '' AND (t.visible_at = t.due_at + parked OR starts_with(t.queue, 'saga:') AND OLD.state <> 'draining')
     ORDER BY t.queue, t.name FOR UPDATE)
  UPDATE {schema}.timers t
     SET due_at = t.due_at + f.shift, visible_at = CASE WHEN f.released THEN t.due_at ELSE t.visible_at END + f.shift, token = t.token + 1, owner = ''
    FROM found f WHERE t.queue = f.queue AND t.name = f.name;
  RETURN NULL;
END $$;
CREATE TRIGGER resume_tenant_timers AFTER UPDATE ON {schema}.tenants FOR EACH ROW
  WHEN (OLD.state NOT IN ('active', NEW.state) AND NEW.state NOT IN ('left', 'deleting', 'deleted')) EXECUTE FUNCTION {schema}.resume_tenant_timers();

-- In the following functions, a tenant's keys lie between "tenant/" and "tenant0", and the join with saga_names lets
-- indexes find them.

-- Names open firings, and the unfinished instances that began by a position. The tenant '' is a store without tenants.
CREATE FUNCTION {schema}.tenant_saga_work(tenant text, began_by bigint DEFAULT 9223372036854775807) RETURNS SETOF text LANGUAGE sql STABLE AS $$
  SELECT format('saga %s has the unfinished instance %s', s.saga, to_json(s.key)) FROM {schema}.saga_names n, LATERAL (
    SELECT x.saga, x.key FROM {schema}.sagas x
     WHERE x.saga = n.saga AND ($1 = '' OR x.key >= $1 || '/' AND x.key < $1 || '0') AND x.began <= $2 AND (x.ended_at IS NULL OR x.held > 0) LIMIT 5) s
  UNION ALL
  SELECT format('job %s has an open firing for %s', f.job, f.slot) FROM {schema}.schedule_firings f WHERE $1 IN ('', f.tenant) AND f.ended_at IS NULL
  LIMIT 5 $$;

-- The tenant must be deleting or have left, so that sagas skip its events.
CREATE FUNCTION {schema}.purge_tenant_sagas(tenant text) RETURNS void LANGUAGE plpgsql AS $$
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
END $$;
REVOKE EXECUTE ON FUNCTION {schema}.resume_tenant_timers(), {schema}.purge_tenant_sagas(text) FROM PUBLIC;

-- Returns the rows that move with a tenant that has no unfinished work. Ended instances compensate late answers, and the
-- highest run numbers keep new runs from reusing command IDs. Log positions mean nothing in another store.
CREATE FUNCTION {schema}.export_tenant_sagas(tenant text) RETURNS SETOF jsonb LANGUAGE sql STABLE AS $$
  SELECT jsonb_build_object('table', r.name, 'row', r.data) FROM {schema}.saga_names n, LATERAL (
    SELECT 'saga_names', jsonb_build_object('saga', n.saga, 'runs', n.runs)
    UNION ALL SELECT 'sagas', to_jsonb(x) || '{"began": 0, "position": 0}' FROM {schema}.sagas x
               WHERE x.saga = n.saga AND x.key >= $1 || '/' AND x.key < $1 || '0'
    UNION ALL SELECT 'saga_history', to_jsonb(x) || '{"position": 0}' FROM {schema}.saga_history x
               WHERE x.saga = n.saga AND x.key >= $1 || '/' AND x.key < $1 || '0'
    UNION ALL SELECT 'saga_commands', to_jsonb(x) FROM {schema}.saga_commands x
               WHERE x.saga = n.saga AND x.key >= $1 || '/' AND x.key < $1 || '0' AND x.run > 0) r(name, data)
  UNION ALL SELECT jsonb_build_object('table', 'schedules', 'row', to_jsonb(x)) FROM {schema}.schedules x WHERE x.tenant = $1
  UNION ALL SELECT jsonb_build_object('table', 'schedule_firings', 'row', to_jsonb(x)) FROM {schema}.schedule_firings x WHERE x.tenant = $1 $$;

-- Stores an array of the values that export_tenant_sagas returns. Repeating a call has no further effect.
CREATE FUNCTION {schema}.import_tenant_sagas(tenant text, items jsonb) RETURNS void LANGUAGE sql AS $$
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
        ON CONFLICT (job, tenant) DO UPDATE SET next_slot = excluded.next_slot, last_slot = excluded.last_slot RETURNING job, next_slot),
  firings AS (
    INSERT INTO {schema}.schedule_firings SELECT x.* FROM i, jsonb_populate_record(NULL::{schema}.schedule_firings, i.data) x WHERE i.name = 'schedule_firings'
        ON CONFLICT DO NOTHING RETURNING job, slot, ended_at)
  INSERT INTO {schema}.timers AS t (queue, name, tenant, due_at, visible_at)
  SELECT 'schedules', job || '/' || $1, $1, next_slot, next_slot FROM jobs
  UNION ALL
  SELECT 'schedule:' || job, $1 || to_char(slot AT TIME ZONE 'UTC', '"@"YYYY-MM-DD"T"HH24:MI:SS"Z"'), $1, slot, slot FROM firings WHERE ended_at IS NULL
      ON CONFLICT (queue, name) DO UPDATE SET due_at = excluded.due_at, visible_at = excluded.visible_at, token = t.token + 1, owner = '' $$;

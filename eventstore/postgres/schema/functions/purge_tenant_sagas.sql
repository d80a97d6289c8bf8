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

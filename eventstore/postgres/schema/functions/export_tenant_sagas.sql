-- Returns the rows that move with a tenant that has no unfinished work. Ended instances compensate late answers, and the
-- highest run numbers keep new runs from reusing command IDs. Log positions mean nothing in another store.
CREATE OR REPLACE FUNCTION {schema}.export_tenant_sagas(tenant text)
 RETURNS SETOF jsonb
 LANGUAGE sql
 STABLE
AS $function$
  SELECT jsonb_build_object('table', r.name, 'row', r.data) FROM {schema}.saga_names n, LATERAL (
    SELECT 'saga_names', jsonb_build_object('saga', n.saga, 'runs', n.runs)
    UNION ALL SELECT 'sagas', to_jsonb(x) || '{"began": 0, "position": 0}' FROM {schema}.sagas x
               WHERE x.saga = n.saga AND x.key >= $1 || '/' AND x.key < $1 || '0'
    UNION ALL SELECT 'saga_history', to_jsonb(x) || '{"position": 0}' FROM {schema}.saga_history x
               WHERE x.saga = n.saga AND x.key >= $1 || '/' AND x.key < $1 || '0'
    UNION ALL SELECT 'saga_commands', to_jsonb(x) FROM {schema}.saga_commands x
               WHERE x.saga = n.saga AND x.key >= $1 || '/' AND x.key < $1 || '0' AND x.run > 0) r(name, data)
  UNION ALL SELECT jsonb_build_object('table', 'schedules', 'row', to_jsonb(x)) FROM {schema}.schedules x WHERE x.tenant = $1
  UNION ALL SELECT jsonb_build_object('table', 'schedule_firings', 'row', to_jsonb(x)) FROM {schema}.schedule_firings x WHERE x.tenant = $1 $function$;

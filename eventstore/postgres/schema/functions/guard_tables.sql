-- Calls guard_table for the existing tables of all projections, and returns those that were too busy. The writers of a
-- table wait until the transaction ends, so it waits for locks only during its first 200 ms.
CREATE OR REPLACE FUNCTION {schema}.guard_tables()
 RETURNS text[]
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET lock_timeout TO '200ms'
 SET jit TO 'off'
AS $function$
DECLARE
  patient_until timestamptz := clock_timestamp() + interval '200 ms';
  busy          text[] := '{}';
  t             record;
BEGIN
  FOR t IN SELECT c.oid::regclass AS rel, v.consumer
             FROM {schema}.projection_versions v
            CROSS JOIN concat(v.consumer, '_v', abs(v.version), CASE WHEN v.version < 0 THEN '$next' END) storage
             JOIN pg_namespace n ON n.nspname = (CASE WHEN v.tables IS NULL THEN v.home ELSE storage END)::name
             JOIN pg_class c ON c.relnamespace = n.oid AND c.relkind IN ('r', 'p') AND (v.tables IS NOT NULL OR c.relname = storage::name)
             JOIN {schema}.consumers k ON k.consumer = v.consumer AND k.version = v.version
            WHERE (k.fingerprint <> 'handlers' OR cardinality(v.tables) > 0) AND has_schema_privilege(n.oid, 'USAGE')
            ORDER BY k.kind = 'inline', c.oid LOOP  -- appends wait for the tables of inline projections
    IF clock_timestamp() > patient_until THEN
      PERFORM set_config('lock_timeout', '1ms', true);
    END IF;
    BEGIN
      PERFORM {schema}.guard_table(t.rel, t.consumer);
    EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
      busy := busy || t.rel::text;
    WHEN undefined_table OR invalid_schema_name THEN NULL;  -- a shadow was dropped meanwhile
    END;
  END LOOP;
  RETURN busy;
END $function$;

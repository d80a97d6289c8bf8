-- Changes the state of a store without tenants, which is read-only while it is leaving and once it has left. The caller
-- must own the tables. A new trigger waits for the table's writers.
CREATE OR REPLACE FUNCTION {schema}.set_store_state(state text)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
DECLARE
  frozen CONSTANT boolean := (SELECT m.store_state IN ('leaving', 'left') FROM {schema}.tenant_moves m WHERE m.tenant = '');
  name text;
BEGIN
  UPDATE {schema}.tenant_moves m SET store_state = state WHERE m.tenant = '';
  IF frozen = (state IN ('leaving', 'left')) THEN RETURN; END IF;
  FOREACH name IN ARRAY '{events,outbox,outcomes,erasures,schedule_firings}'::text[] LOOP
    EXECUTE format(CASE WHEN frozen THEN 'DROP TRIGGER refuse_adopted ON {schema}.%I'
                   ELSE 'CREATE TRIGGER refuse_adopted BEFORE INSERT ON {schema}.%I FOR EACH ROW EXECUTE FUNCTION {schema}.refuse_adopted()' END, name);
  END LOOP;
END $function$;

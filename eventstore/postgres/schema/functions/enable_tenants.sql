-- Turns tenants on, unless the store already has events or messages without them. On a copy of a store with tenants,
-- it creates the triggers again.
CREATE OR REPLACE FUNCTION {schema}.enable_tenants()
 RETURNS boolean
 LANGUAGE plpgsql
AS $function$
BEGIN
  LOCK TABLE {schema}.events, {schema}.outbox IN SHARE ROW EXCLUSIVE MODE;
  IF NOT (SELECT s.tenants FROM {schema}.store s) AND NOT EXISTS (SELECT FROM {schema}.tenants)
     AND (EXISTS (SELECT FROM {schema}.events) OR EXISTS (SELECT FROM {schema}.outbox)) THEN
    RETURN false;
  END IF;
  DROP TRIGGER IF EXISTS check_tenant ON {schema}.events;
  CREATE TRIGGER check_tenant BEFORE INSERT ON {schema}.events FOR EACH ROW EXECUTE FUNCTION {schema}.check_tenant();
  DROP TRIGGER IF EXISTS check_outcome ON {schema}.outcomes;
  CREATE TRIGGER check_outcome BEFORE INSERT ON {schema}.outcomes FOR EACH ROW WHEN (0 = ALL (NEW.events)) EXECUTE FUNCTION {schema}.check_outcome();
  UPDATE {schema}.store SET tenants = true;
  RETURN true;
END $function$;

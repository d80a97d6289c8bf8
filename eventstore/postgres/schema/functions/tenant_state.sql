-- Returns a tenant's latest state, for a writer that has registered its position or is storing an outcome. A change of
-- the state waits for such writers, so the function needs no lock. Only a transaction with an older snapshot
-- takes one, which fails if the state has changed.
CREATE OR REPLACE FUNCTION {schema}.tenant_state(tenant text)
 RETURNS text
 LANGUAGE plpgsql
AS $function$
BEGIN
  IF current_setting('transaction_isolation') IN ('read committed', 'read uncommitted') THEN
    RETURN (SELECT t.state FROM {schema}.tenants t WHERE t.name = tenant);
  END IF;
  RETURN (SELECT t.state FROM {schema}.tenants t WHERE t.name = tenant FOR SHARE);
END $function$;

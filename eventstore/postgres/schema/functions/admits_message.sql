-- Reports whether to store an outbox message, or refuses it as check_tenant refuses an event. A message that continues
-- accepted work shares its transaction with other tenants, so it is never refused. It is dropped if its tenant is deleted.
CREATE OR REPLACE FUNCTION {schema}.admits_message(tenant text, accepted boolean)
 RETURNS boolean
 LANGUAGE plpgsql
AS $function$
DECLARE
  state text := {schema}.tenant_state(tenant);
BEGIN
  IF state IN ('active', 'draining') THEN RETURN true; END IF;
  IF accepted THEN RETURN state IS NULL OR state NOT IN ('deleting', 'deleted'); END IF;
  RETURN {schema}.refuse_tenant(tenant, state);
END $function$;

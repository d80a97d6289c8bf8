-- Returns true for an active tenant, and fails for any other.
CREATE OR REPLACE FUNCTION {schema}.require_tenant(tenant text)
 RETURNS boolean
 LANGUAGE plpgsql
 STABLE
AS $function$
DECLARE
  state text := (SELECT t.state FROM {schema}.tenants t WHERE t.name = tenant);
BEGIN
  IF state = 'active' THEN RETURN true; END IF;
  RETURN {schema}.refuse_tenant(coalesce(tenant, ''), state);
END $function$;

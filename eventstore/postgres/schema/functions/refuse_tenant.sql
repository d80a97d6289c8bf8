-- The error carries the tenant as its constraint and the state as its detail.
CREATE OR REPLACE FUNCTION {schema}.refuse_tenant(tenant text, state text)
 RETURNS boolean
 LANGUAGE plpgsql
 STABLE
AS $function$
BEGIN
  RAISE EXCEPTION 'daybook: %', CASE WHEN tenant = '' THEN 'this store has tenants, but none is given: set Config.Tenants, and use daybook.WithTenant'
                                     ELSE format('tenant %L is %s: see `daybook tenant list`', tenant, coalesce(state, 'unknown')) END
    USING ERRCODE = 'DB012', CONSTRAINT = tenant, DETAIL = coalesce(state, '');
END $function$;

-- The condition that confines a view of rel to the named tenant, or NULL if the rows of rel belong to no tenant. Unlike a
-- policy, it applies to owners and superusers, and hides no index.
CREATE OR REPLACE FUNCTION {schema}.tenant_condition(rel regclass)
 RETURNS text
 LANGUAGE sql
 STABLE
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
  SELECT format('{schema}.shows_tenant(tenant::text, {schema}.plans_all_tenants())
                 AND {schema}.require_named_tenant(%L, {schema}.plans_all_tenants(), {schema}.serves_tenants(%L))', rel, '{schema}.tenants')
    FROM pg_attribute WHERE attrelid = rel AND attname = 'tenant'
$function$;

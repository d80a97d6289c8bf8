-- Reports whether the role may read the states of the tenants, as Daybook's own reads and workers do.
CREATE OR REPLACE FUNCTION {schema}.serves_tenants(tenants regclass)
 RETURNS boolean
 LANGUAGE sql
 IMMUTABLE PARALLEL SAFE
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$ SELECT has_column_privilege(tenants, 'state', 'SELECT') $function$;

CREATE OR REPLACE FUNCTION {schema}.note_tenant_change()
 RETURNS trigger
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
BEGIN
  UPDATE {schema}.store SET tenant_changes = gen_random_uuid();
  RETURN NULL;
END $function$;

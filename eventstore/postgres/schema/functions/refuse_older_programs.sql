-- The trigger also fires when logical replication copies a deletion to a new server.
CREATE OR REPLACE FUNCTION {schema}.refuse_older_programs()
 RETURNS trigger
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
BEGIN
  UPDATE {schema}.migrations SET serves = 26 WHERE version = 26 AND serves < 26;
  RETURN NULL;
END $function$;

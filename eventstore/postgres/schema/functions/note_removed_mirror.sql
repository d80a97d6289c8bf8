-- Lets a role without DDL rights remove a mirror. The trigger fires during logical replication too.
CREATE OR REPLACE FUNCTION {schema}.note_removed_mirror()
 RETURNS trigger
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
BEGIN
  PERFORM {schema}.detach_mirror(OLD.mirror);
  RETURN NULL;
END $function$;

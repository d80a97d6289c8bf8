-- Keeps earlier releases from starting while a mirror exists. It also lets a role without DDL rights remove a mirror. The
-- triggers fire during logical replication too, which does not carry the table migrations.
CREATE OR REPLACE FUNCTION {schema}.note_mirrors()
 RETURNS trigger
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
BEGIN
  IF TG_OP = 'DELETE' THEN
    PERFORM {schema}.detach_mirror(OLD.mirror);
  END IF;
  PERFORM FROM {schema}.migrations WHERE version = 64 FOR UPDATE;
  UPDATE {schema}.migrations SET serves = CASE WHEN EXISTS (SELECT FROM {schema}.mirror_marks WHERE id = coalesce(NEW.id, OLD.id)) THEN 64 ELSE 55 END
   WHERE version = 64;
  RETURN NULL;
END $function$;

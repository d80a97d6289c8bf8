-- A tenant can return once its earlier data is gone. The record of that removal makes room for the next one.
CREATE OR REPLACE FUNCTION {schema}.check_tenant_return()
 RETURNS trigger
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
DECLARE
  removal CONSTANT text := {schema}.deletion_subject('daybook_deletion-moved ' || NEW.name);
BEGIN
  IF EXISTS (SELECT FROM {schema}.erasures e WHERE e.subject = removal AND e.completed_at IS NULL) THEN
    RAISE 'the earlier data of tenant % is still being removed: see `daybook erasure list`', quote_literal(NEW.name);
  END IF;
  DELETE FROM {schema}.erasures e WHERE e.subject = removal;
  DELETE FROM {schema}.projection_erasures m WHERE m.subject = removal;
  RETURN NULL;
END $function$;

-- Counts a pause that has ended, and forgets its limit.
CREATE OR REPLACE FUNCTION {schema}.end_pause()
 RETURNS trigger
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
BEGIN
  UPDATE {schema}.tenant_moves m SET paused = m.paused + (NEW.since - OLD.since), pause_ends = NULL WHERE m.tenant = NEW.name;
  RETURN NULL;
END $function$;

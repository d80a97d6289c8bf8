-- A consumer of release b12a9cb or an earlier one would repeat the effects of imported events. As for the workers, an
-- impossibly late end of a lease means that the clock was set back.
CREATE OR REPLACE FUNCTION {schema}.refuse_import_beside_older()
 RETURNS trigger
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
AS $function$
DECLARE
  worker CONSTANT text := (SELECT min(g.owner) FROM {schema}.segments g WHERE g.owner ~ '/[0-9]+/[0-9a-f]{12}(#[01]+)?$'
                              AND g.expires_at BETWEEN clock_timestamp() AND clock_timestamp() + interval '25 hours');
BEGIN
  IF worker IS NOT NULL THEN
    RAISE EXCEPTION 'daybook: the worker % runs an earlier release, which would repeat the effects of imported events: stop that process first (a killed one counts until its lease ends)', worker
      USING ERRCODE = 'object_not_in_prerequisite_state';
  END IF;
  RETURN NULL;
END $function$;

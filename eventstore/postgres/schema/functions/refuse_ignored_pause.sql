-- A leader of release b12a9cb would ignore the pause of a type.
CREATE OR REPLACE FUNCTION {schema}.refuse_ignored_pause()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
DECLARE
  leader CONSTANT text := (SELECT g.owner FROM {schema}.segments g WHERE g.consumer = 'commands' AND g.version = 1
                              AND g.expires_at > clock_timestamp() AND g.owner ~ '/[0-9]+/[0-9a-f]{12}$');
BEGIN
  IF leader IS NOT NULL THEN
    RAISE EXCEPTION 'daybook: the dispatcher % runs an earlier release, which cannot pause a command type: upgrade or stop that process first', leader
      USING ERRCODE = 'object_not_in_prerequisite_state';
  END IF;
  RETURN NEW;
END $function$;

-- The hook of an earlier release does not take its events from the queue, so they would be folded twice.
-- Install attaches this to the tables of inline views. The arguments are the name and the version.
CREATE OR REPLACE FUNCTION {schema}.guard_inline()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
BEGIN
  IF EXISTS (SELECT FROM {schema}.projection_versions v WHERE v.consumer = TG_ARGV[0] AND v.version = TG_ARGV[1]::int AND v.tracked) THEN
    RAISE EXCEPTION 'daybook: inline view % version % would fold this event twice: compile the application with the current release', TG_ARGV[0], TG_ARGV[1];
  END IF;
  RETURN NULL;
END $function$;

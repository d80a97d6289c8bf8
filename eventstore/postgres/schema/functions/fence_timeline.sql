-- A lease ends with its timeline, because its owner may hold lost events in memory: renewals and commits find no row.
-- The next fencing token is a random distance away, so that it differs from those that were lost.
CREATE OR REPLACE FUNCTION {schema}.fence_timeline()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
BEGIN
  IF NEW.epoch = OLD.epoch THEN RETURN NULL; END IF;
  NEW.timeline := {schema}.server_timeline();
  NEW.epoch := NEW.epoch + floor(random() * 1e12)::bigint;
  RETURN NEW;
END $function$;

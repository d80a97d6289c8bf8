-- Keeps the next slot of a paused schedule in held_slot, and shows the runners one that is never due. A pause thus also
-- binds release b12a9cb, which knows nothing of it. Who changes a pause locks the table first, and then updates the rows.
CREATE OR REPLACE FUNCTION {schema}.hold_paused_schedule()
 RETURNS trigger
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
DECLARE
  never      CONSTANT timestamptz := '9000-01-01 00:00:00+00';
  job_paused CONSTANT boolean := EXISTS (SELECT FROM {schema}.paused_jobs p WHERE p.job = NEW.job);
  slot       CONSTANT timestamptz := coalesce(nullif(NEW.next_slot, never), NEW.held_slot, never);
BEGIN
  IF TG_OP = 'INSERT' THEN
    -- A tenant that moves here from a shard on which its job is paused stays paused.
    IF NEW.held_slot IS NOT NULL AND NOT job_paused THEN
      NEW.paused_at := coalesce(NEW.paused_at, clock_timestamp());
    END IF;
    -- ON CONFLICT DO UPDATE needs the slot that was proposed.
    IF EXISTS (SELECT FROM {schema}.schedules s WHERE s.job = NEW.job AND s.tenant = NEW.tenant) THEN
      RETURN NEW;
    END IF;
  END IF;
  IF job_paused OR NEW.paused_at IS NOT NULL THEN
    NEW.next_slot := never;
    NEW.held_slot := slot;
  ELSE
    NEW.next_slot := slot;
    NEW.held_slot := NULL;
  END IF;
  RETURN NEW;
END $function$;

-- Runners park the due timers of a paused tenant 270 years ahead. Any change of its state returns them to their queues.
-- Saga timers are also postponed by the time for which the tenant could not write.
CREATE OR REPLACE FUNCTION {schema}.resume_tenant_timers()
 RETURNS trigger
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
DECLARE
  parked CONSTANT interval := interval '2365200 hours';
BEGIN
  WITH found AS MATERIALIZED (
    SELECT t.queue, t.name, t.owner <> '' OR t.visible_at = t.due_at + parked AS released,
           make_interval(secs => CASE WHEN starts_with(t.queue, 'saga:') AND OLD.state <> 'draining'
                                      THEN greatest(extract(epoch FROM NEW.since - greatest(OLD.since, t.set_at)), 0) ELSE 0 END) AS shift
      FROM {schema}.timers t
     WHERE t.tenant = NEW.name AND t.tenant <> '' AND (t.visible_at = t.due_at + parked OR starts_with(t.queue, 'saga:') AND OLD.state <> 'draining')
     ORDER BY t.queue, t.name FOR UPDATE)
  UPDATE {schema}.timers t
     SET due_at = t.due_at + f.shift, visible_at = CASE WHEN f.released THEN t.due_at ELSE t.visible_at END + f.shift, token = t.token + 1, owner = ''
    FROM found f WHERE t.queue = f.queue AND t.name = f.name;
  RETURN NULL;
END $function$;

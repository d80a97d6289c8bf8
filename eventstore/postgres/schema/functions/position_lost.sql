-- Whether a position that was once committed was lost in a failover. Commits are not in position order, so it can lie
-- below the skipped range. There, a missing row proves nothing once the outbox has been cleaned.
CREATE OR REPLACE FUNCTION {schema}.position_lost(p bigint)
 RETURNS boolean
 LANGUAGE plpgsql
 STABLE
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_custom_plan'
AS $function$
BEGIN
  RETURN EXISTS (SELECT FROM {schema}.store s
                  WHERE s.singleton AND p <= s.timeline_start AND (p > s.outbox_cleaned OR p <@ ANY (s.skipped)))
     AND NOT EXISTS (SELECT FROM {schema}.events e WHERE e.position = p)
     AND NOT EXISTS (SELECT FROM {schema}.outbox o WHERE o.first_position = p)
     AND NOT {schema}.position_deleted(p);
END $function$;

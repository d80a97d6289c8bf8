-- The positions of the events from `lowest` on, by ID and stream. Unlike a subquery, it locks table partitions only if it
-- is called.
CREATE OR REPLACE FUNCTION {schema}.event_positions(lowest bigint)
 RETURNS jsonb
 LANGUAGE plpgsql
 STABLE
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_custom_plan'
AS $function$
BEGIN
  RETURN (SELECT jsonb_object_agg(e.id || e.stream_id, e.position) FROM {schema}.events e WHERE e.position >= lowest);
END $function$;

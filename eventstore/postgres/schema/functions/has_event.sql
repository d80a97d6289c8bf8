-- Whether a stream has this event above a position. Unlike a subquery, it locks table partitions only if it is called.
CREATE OR REPLACE FUNCTION {schema}.has_event(p_stream text, p_version bigint, p_above bigint, p_id uuid, p_type text)
 RETURNS boolean
 LANGUAGE plpgsql
 STABLE
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_custom_plan'
AS $function$
BEGIN
  RETURN EXISTS (SELECT FROM {schema}.events e
                  WHERE e.stream_id = p_stream AND e.version = p_version AND e.position > p_above AND e.id = p_id AND e.type = p_type);
END $function$;

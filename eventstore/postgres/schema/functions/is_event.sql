-- Whether a version of a stream is this event. Appends call it only if streams.last_event_id names another one. With
-- the right position, it locks a single table partition.
CREATE OR REPLACE FUNCTION {schema}.is_event(p_stream text, p_version bigint, p_id uuid, p_position bigint)
 RETURNS boolean
 LANGUAGE plpgsql
 STABLE
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_custom_plan'
AS $function$
DECLARE
  same  boolean;
  above bigint;
BEGIN
  SELECT e.id = p_id AND e.stream_id = p_stream AND e.version = p_version INTO same FROM {schema}.events e WHERE e.position = p_position;
  IF same THEN RETURN true; END IF;
  SELECT s.floor_position INTO above FROM {schema}.streams s WHERE s.stream_id = p_stream;
  RETURN EXISTS (SELECT FROM {schema}.events e WHERE e.stream_id = p_stream AND e.version = p_version AND e.position > above AND e.id = p_id);
END $function$;

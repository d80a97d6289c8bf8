-- The segments of a consumer, from the highest number down.
CREATE OR REPLACE FUNCTION {schema}.segments_of(p_consumer text, p_version integer)
 RETURNS TABLE(segment integer, first_partition integer, last_partition integer, epoch bigint, floor bigint, expires_at timestamp with time zone)
 LANGUAGE plpgsql
 STABLE ROWS 1
 SET enable_sort TO 'off'
 SET plan_cache_mode TO 'force_generic_plan'
AS $function$
DECLARE
  below int := 2147483647;
BEGIN
  LOOP
    SELECT g.segment, g.first_partition, g.last_partition, g.epoch, g.floor, g.expires_at
      INTO segment, first_partition, last_partition, epoch, floor, expires_at FROM {schema}.segments g
     WHERE g.consumer = p_consumer AND g.version = p_version AND g.segment < below ORDER BY g.segment DESC LIMIT 1;
    EXIT WHEN NOT FOUND;
    RETURN NEXT;
    below := segment;
  END LOOP;
END $function$;

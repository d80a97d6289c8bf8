-- The first row of a topic that a consumer has not passed. Range by range, up to the first: a query over all of them would
-- lock every one. A row that is open at the floor may begin in the range before.
CREATE OR REPLACE FUNCTION {schema}.first_not_passed(topic text, floor bigint, OUT at bigint, OUT recorded timestamp with time zone)
 RETURNS record
 LANGUAGE plpgsql
 STABLE
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_custom_plan'
AS $function$
DECLARE
  rng record;
BEGIN
  FOR rng IN
    SELECT r.first_position AS lo, r.next_position AS hi FROM {schema}.ranges r
     WHERE NOT r.outbox_emptied AND r.next_position > (first_not_passed.floor >> 12) << 12
       AND r.first_position <= coalesce(pg_sequence_last_value('{schema}.log_position'::regclass), 0)
     ORDER BY r.first_position
  LOOP
    SELECT o.first_position, o.recorded_at INTO at, recorded FROM {schema}.outbox o
     WHERE o.first_position >= greatest(rng.lo, (first_not_passed.floor >> 12) << 12) AND o.first_position < rng.hi
       AND o.topic = first_not_passed.topic AND o.last_position > first_not_passed.floor
     ORDER BY o.first_position LIMIT 1;
    EXIT WHEN at IS NOT NULL;
  END LOOP;
END $function$;

-- Moves on when it is time. A part of turn s is written until turn s + 1 begins, and emptied as turn s + 2 does. A turn
-- lasts a quarter longer than `keep`, since a transaction that has begun in turn s may commit after it. What cannot be
-- emptied is kept, and the turn lasts longer.
CREATE OR REPLACE FUNCTION {schema}.turn_outcomes(keep interval, now timestamp with time zone DEFAULT clock_timestamp())
 RETURNS boolean
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET lock_timeout TO '50ms'
AS $function$
DECLARE
  t record;
BEGIN
  IF keep IS NULL OR keep < interval '1 second' THEN
    RAISE EXCEPTION 'daybook: turn_outcomes: keep is %, shorter than a second', keep USING ERRCODE = 'DB001';
  END IF;
  SELECT o.turn, o.since INTO t FROM {schema}.outcome_turn o WHERE o.singleton FOR UPDATE SKIP LOCKED;
  IF NOT FOUND OR now < t.since + keep * 1.25 THEN
    RETURN false;
  END IF;
  EXECUTE format('TRUNCATE {schema}.%I', 'outcomes_' || (t.turn + 1) % 2);
  UPDATE {schema}.outcome_turn o SET turn = o.turn + 1, since = now WHERE o.singleton;
  RETURN true;
EXCEPTION WHEN lock_not_available THEN
  RETURN false; -- somebody reads it: next time
END $function$;

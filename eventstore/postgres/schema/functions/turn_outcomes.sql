-- Moves on when it is time. A part of turn s is written until turn s + 1 begins, and emptied as turn s + 2 does. A turn
-- lasts a quarter longer than `keep`, since a transaction that has begun in turn s may commit after it. What cannot be
-- emptied is kept, and the turn lasts longer.
--
-- A tenant whose commands have waited since an earlier turn keeps its keys: they are copied to the other part. A long
-- suspension therefore need not delay the rotation for all tenants.
CREATE OR REPLACE FUNCTION {schema}.turn_outcomes(keep interval, now timestamp with time zone DEFAULT clock_timestamp())
 RETURNS boolean
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
 SET lock_timeout TO '50ms'
AS $function$
DECLARE
  t       record;
  emptied smallint;
  waiting text;
BEGIN
  IF keep IS NULL OR keep < interval '1 second' THEN
    RAISE EXCEPTION 'daybook: turn_outcomes: keep is %, shorter than a second', keep USING ERRCODE = 'DB001';
  END IF;
  SELECT o.turn, o.since INTO t FROM {schema}.outcome_turn o WHERE o.singleton FOR UPDATE SKIP LOCKED;
  IF NOT FOUND OR now < t.since + keep * 1.25 THEN
    RETURN false;
  END IF;
  emptied := (t.turn + 1) % 2;
  FOR waiting IN
    SELECT w.owner FROM (SELECT DISTINCT q.owner FROM {schema}.queued_commands q WHERE q.owner <> '' AND q.recorded_at < t.since) w
     WHERE {schema}.tenant_state(w.owner) IN ('active', 'suspended', 'draining')
  LOOP
    EXECUTE format('LOCK TABLE {schema}.%I IN SHARE MODE', 'outcomes_' || emptied); -- an erasure would miss the copies
    INSERT INTO {schema}.outcomes (part, scope, key, call, request, kind, code, reason, content_type, result, streams, versions, events, stored_at)
    SELECT 1 - emptied, o.scope, o.key, o.call, o.request, o.kind, o.code, o.reason, o.content_type, o.result, o.streams, o.versions, o.events, o.stored_at
      FROM {schema}.outcomes o WHERE o.part = emptied AND o.scope >= waiting || '/' AND o.scope < waiting || '0' ON CONFLICT DO NOTHING;
  END LOOP;
  EXECUTE format('TRUNCATE {schema}.%I', 'outcomes_' || emptied);
  UPDATE {schema}.outcome_turn o SET turn = o.turn + 1, since = now WHERE o.singleton;
  RETURN true;
EXCEPTION WHEN lock_not_available THEN
  RETURN false; -- somebody reads it: next time
END $function$;

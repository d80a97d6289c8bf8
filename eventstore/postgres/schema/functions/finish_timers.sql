-- Deletes timers, each where its token still holds, or fails as a whole: the transaction has the effects of timers that are
-- somebody else's now, or nobody's.
CREATE OR REPLACE FUNCTION {schema}.finish_timers(p_queues text[], p_names text[], p_ids bigint[], p_tokens bigint[])
 RETURNS void
 LANGUAGE plpgsql
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
DECLARE
  gone bigint;
BEGIN
  DELETE FROM {schema}.timers t
   USING unnest(p_queues, p_names, p_ids, p_tokens) AS f(queue, name, id, token)
   WHERE t.queue = f.queue AND t.name = f.name AND t.id = f.id AND t.token = f.token;
  GET DIAGNOSTICS gone = ROW_COUNT;
  IF gone <> cardinality(p_names) THEN
    RAISE EXCEPTION 'daybook: % of % timers were taken over, set anew or cancelled', cardinality(p_names) - gone, cardinality(p_names) USING ERRCODE = 'DB007';
  END IF;
END $function$;

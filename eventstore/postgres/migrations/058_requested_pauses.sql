-- A command keeps count of the pauses that its provider has asked for. The check of a unique key keeps its index.
--
-- Serves programs from version 55 on.

-- Both count only while failures is positive. NULL means none, so that a row can arrive from a store without them.
ALTER TABLE {schema}.operations
  ADD COLUMN pauses integer,  -- the failures that asked for a pause, and used no attempt
  ADD COLUMN paused interval; -- the pauses that do not count toward the time for retries

-- The streams that have claimed a value of a unique key and not released it. Only events from before the key was enforced
-- can give a value several holders. The function is not inlined, because its estimated cost would start the JIT compiler.
CREATE OR REPLACE FUNCTION {schema}.key_holders(p_key bytea)
 RETURNS TABLE(stream_id text, claimed_at bigint)
 LANGUAGE plpgsql
 STABLE ROWS 1
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_generic_plan'
AS $function$
BEGIN
  RETURN QUERY SELECT c.stream_id, c.position FROM {schema}.event_tags c
   WHERE c.key = p_key AND c.kind = 'claim'
     -- The redundant ranges keep the primary key cheaper than the index of positions, even if the statistics show few keys.
     AND (SELECT true FROM {schema}.event_tags r
           WHERE r.key = c.key AND r.key BETWEEN c.key AND c.key AND r.position > c.position AND r.stream_id = c.stream_id LIMIT 1) IS NULL
     AND (SELECT (SELECT true FROM {schema}.event_tags r WHERE r.key = a.key AND r.key BETWEEN a.key AND a.key AND r.position > c.position LIMIT 1)
            FROM (SELECT {schema}.release_all_key(c.name, c.stream_id) AS key OFFSET 0) a) IS NULL;
END $function$;

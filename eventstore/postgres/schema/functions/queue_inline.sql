-- Queues appended events for tracked inline views, also when the appender does not know the view.
CREATE OR REPLACE FUNCTION {schema}.queue_inline()
 RETURNS trigger
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
AS $function$
BEGIN
  INSERT INTO {schema}.projection_pending (consumer, version, position)
  SELECT v.consumer, v.version, e.position
    FROM {schema}.projection_versions v JOIN appended e ON e.type = ANY (v.types)
      OR position('daybook-replaces'::bytea IN e.headers) > 0
     AND string_to_array(split_part(split_part(encode(e.headers, 'escape'), '(' || e.type || '<', 2), ')', 1), ',') && v.types
   WHERE v.tracked;
  IF NOT FOUND THEN RETURN NULL; END IF;
  -- Now and then, stop queueing for versions that are no longer deployed. Returning to one rebuilds it.
  IF EXISTS (SELECT FROM appended e WHERE e.position % 10007 = 0) THEN
    UPDATE {schema}.projection_versions SET tracked = false, backfilled = 0, target = greatest(target, 1)
     WHERE (consumer, version) IN (
       SELECT v.consumer, v.version FROM {schema}.projection_versions v
        WHERE v.tracked AND v.role <> 'active' AND (v.seen_until < clock_timestamp() OR v.intent = 'rejected')
          AND EXISTS (SELECT FROM {schema}.projection_pending p WHERE p.consumer = v.consumer AND p.version = v.version OFFSET 100000)
          FOR NO KEY UPDATE SKIP LOCKED);
  END IF;
  RETURN NULL;
END $function$;

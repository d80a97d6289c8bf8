-- Waits for the writers in flight, enforces each "name type" in more, and makes the trigger match tagged_types. A store
-- without tags has no trigger.
CREATE OR REPLACE FUNCTION {schema}.guard_tags(more text[])
 RETURNS void
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
BEGIN
  IF NOT EXISTS (SELECT FROM {schema}.tagged_types) THEN
    DROP TRIGGER IF EXISTS require_tags ON {schema}.events;
    RETURN;
  END IF;
  LOCK TABLE {schema}.events IN SHARE ROW EXCLUSIVE MODE;
  UPDATE {schema}.tagged_types SET relaxed = false, enforced_after = drawn, history_end = CASE WHEN relaxed THEN drawn ELSE history_end END
    FROM coalesce(pg_sequence_last_value('{schema}.log_position'::regclass), 0) drawn
   WHERE name || ' ' || type = ANY (more);
  EXECUTE (SELECT format('CREATE OR REPLACE TRIGGER require_tags AFTER INSERT ON {schema}.events FOR EACH ROW
                            WHEN (NEW.type = ANY (%L::text[])) EXECUTE FUNCTION {schema}.require_tags(%s)',
                         coalesce(array_agg(t.type), '{}'), string_agg(format('%L, %L', t.type, t.names), ', '))
             FROM (SELECT type, array_agg(name) AS names FROM {schema}.tagged_types WHERE enforced_after IS NOT NULL GROUP BY type) t);
END $function$;

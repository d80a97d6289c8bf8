-- Marks the rows of the transition table changed. The arguments are the mirror, the key's columns, and the name of the
-- tenant's column or ''.
CREATE OR REPLACE FUNCTION {schema}.mark_changes()
 RETURNS trigger
 LANGUAGE plpgsql
 SET "TimeZone" TO 'UTC'
 SET plan_cache_mode TO 'force_generic_plan'
 SET jit TO 'off'
AS $function$
DECLARE
  keys jsonb[];
BEGIN
  IF NOT EXISTS (SELECT FROM changed) THEN RETURN NULL; END IF;
  -- Only this statement is planned each time. Its groups keep the arrays small.
  FOR keys IN EXECUTE format('SELECT array_agg(key) FROM (SELECT to_jsonb(k.*) AS key, row_number() OVER () AS n FROM (SELECT %s FROM changed) k) r
                               GROUP BY n / 10000', TG_ARGV[1]) LOOP
    INSERT INTO {schema}.mirror_marks AS m (id, mirror, state, tenant, key, changed_at)
    SELECT {schema}.mirror_id(k), TG_ARGV[0], 'changed', coalesce(k ->> TG_ARGV[2], ''), k, clock_timestamp() FROM unnest(keys) k
        ON CONFLICT (id, mirror) DO UPDATE
       SET stamp = excluded.stamp, state = CASE m.state WHEN 'uncopied' THEN 'changed' WHEN 'rejected' THEN 'failed' ELSE m.state END;
  END LOOP;
  RETURN NULL;
END $function$;

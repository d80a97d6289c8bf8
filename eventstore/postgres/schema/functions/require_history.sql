-- Raises DB010 if a used position in (above, upto] has no table partition in log, which is events or outbox.
-- pg_partition_root is current in every snapshot, and counts a pending DETACH CONCURRENTLY as done.
CREATE OR REPLACE FUNCTION {schema}.require_history(above bigint DEFAULT 0, upto bigint DEFAULT '9223372036854775807'::bigint, log text DEFAULT 'events'::text)
 RETURNS boolean
 LANGUAGE plpgsql
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_generic_plan'
AS $function$
DECLARE
  parent regclass := '{schema}.' || log;
  r      record;
  reason text;
  remedy text;
BEGIN
  FOR r IN SELECT x.first_position AS lo, x.next_position AS hi FROM {schema}.ranges x
            WHERE x.next_position > above + 1 AND x.first_position <= upto AND above < upto
              AND pg_partition_root(to_regclass('{schema}.' || log || '_' || x.first_position)) IS DISTINCT FROM parent
            ORDER BY x.next_position LOOP
    EXIT WHEN r.lo > {schema}.last_drawn();
    -- An operator may have renamed, split or merged it.
    CONTINUE WHEN int8range(r.lo, r.hi) <@ (
      SELECT range_agg(int8range(bound[1]::bigint, bound[2]::bigint))
        FROM pg_inherits i JOIN pg_class c ON c.oid = i.inhrelid,
             regexp_match(pg_get_expr(c.relpartbound, 0), 'FROM \((?:''?(-?\d+)''?|MINVALUE)\) TO \((?:''?(\d+)''?|MAXVALUE)\)') bound
       WHERE i.inhparent = parent AND pg_partition_root(c.oid) = parent AND bound IS NOT NULL);
    reason := format('the table partition %s_%s, with the positions %2$s to %3$s, is detached or dropped', log, r.lo, r.hi - 1);
    remedy := format('restore it if necessary, and run ALTER TABLE {schema}.%1$s ATTACH PARTITION {schema}.%1$s_%2$s FOR VALUES FROM (%2$s) TO (%3$s)', log, r.lo, r.hi);
    RAISE EXCEPTION 'daybook: %: %', reason, remedy USING ERRCODE = 'DB010', DETAIL = reason, HINT = remedy, TABLE = log || '_' || r.lo;
  END LOOP;
  RETURN true;
END $function$;

-- A writer registers "I will write somewhere above X" before it draws its first position; readers stay at or below the
-- lowest X. Once per transaction; the settings are undone with a savepoint exactly as the lock is.
CREATE OR REPLACE FUNCTION {schema}.register_position()
 RETURNS trigger
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
AS $function$
DECLARE
  locked   boolean;
  marked   text;
  recorded bigint;
  reserved bigint;
  above    bigint;
  caches   boolean;
BEGIN
  IF coalesce(current_setting('daybook.registered_{tag}', true), '') <> '1' THEN
    SELECT s.timeline, q.log_cnt, (SELECT seqcache > 1 FROM pg_sequence WHERE seqrelid = '{schema}.log_position'::regclass)
      INTO recorded, reserved, caches FROM {schema}.store s, {schema}.log_position q WHERE s.singleton;
    IF caches THEN
      marked := set_config('daybook.caches_{tag}', '1', true);
    END IF;
    IF recorded <> nullif({schema}.server_timeline(), 0) OR reserved = 0 AND {schema}.sequence_behind() THEN
      RAISE EXCEPTION 'daybook: the position sequence must be advanced after a failover, restore or copy'
        USING ERRCODE = 'check_violation', TABLE = TG_TABLE_NAME, HINT = 'Call ensure_ranges(2), then retry the transaction.';
    END IF;
    -- Assignments of expressions: PERFORM would start a query for each.
    above := coalesce(pg_sequence_last_value('{schema}.log_position'::regclass), 0);
    locked := pg_advisory_xact_lock_shared(
      ((('{schema}.log_position'::regclass::oid::bigint + 2147483648) % 4294967296) - 2147483648)::int,
      (above & 2147483647)::int) IS NOT NULL;
    marked := set_config('daybook.registered_{tag}', '1', true) || set_config('daybook.above_{tag}', above::text, true);
  END IF;
  -- A position that this session has cached could be lower than that of the stream's previous event.
  IF current_setting('daybook.caches_{tag}', true) = '1' THEN
    DISCARD SEQUENCES;
  END IF;
  RETURN NULL;
END $function$;

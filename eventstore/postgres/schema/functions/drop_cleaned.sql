-- The third takes away rows at or below what the second has committed: at most one range by TRUNCATE, which locks that
-- one table for a moment and gives up after 50 ms of waiting (its rows are not counted); else at most `batch` rows. The row with the greatest first
-- position stays, since the end of the log is read from it. TRUNCATE is not seen through snapshots: readers read the
-- messages first and outbox_cleaned in a later statement.
CREATE OR REPLACE FUNCTION {schema}.drop_cleaned(batch integer, OUT removed bigint, OUT emptied integer, OUT more boolean)
 RETURNS record
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_custom_plan'
 SET lock_timeout TO '50ms'
AS $function$
DECLARE
  cleaned bigint;
  top     bigint;
  rng     record;
  gone    bigint;
BEGIN
  removed := 0; emptied := 0; more := false;
  IF NOT pg_try_advisory_xact_lock(hashtextextended('daybook clean {tag}', 0)) THEN RETURN; END IF;
  SELECT s.outbox_cleaned INTO cleaned FROM {schema}.store s WHERE s.xmin <> coalesce(pg_current_xact_id_if_assigned()::xid, '0'::xid);
  IF NOT FOUND THEN
    RAISE EXCEPTION 'daybook: drop_cleaned must run after the transaction of raise_cleaned, not in it' USING ERRCODE = 'DB001';
  END IF;
  FOR rng IN
    SELECT r.first_position AS lo, r.next_position AS hi FROM {schema}.ranges r
     WHERE NOT r.outbox_emptied AND r.first_position <= coalesce(pg_sequence_last_value('{schema}.log_position'::regclass), 0)
     ORDER BY r.first_position DESC
  LOOP
    SELECT max(o.first_position) INTO top FROM {schema}.outbox o WHERE o.first_position >= rng.lo AND o.first_position < rng.hi;
    EXIT WHEN top IS NOT NULL;
  END LOOP;
  FOR rng IN
    SELECT r.first_position AS lo, r.next_position AS hi, format('{schema}.%I', 'outbox_' || r.first_position) AS name FROM {schema}.ranges r
     WHERE NOT r.outbox_emptied AND r.first_position <= cleaned ORDER BY r.first_position
  LOOP
    -- The last row of the range ends with its block, which may lie in the next range.
    IF (rng.hi - 1) | 4095 <= cleaned AND top >= rng.hi THEN
      BEGIN
        EXECUTE format('TRUNCATE %s', rng.name);
        UPDATE {schema}.ranges r SET outbox_emptied = true WHERE r.first_position = rng.lo;
        emptied := 1; more := true;
        RETURN;
      EXCEPTION WHEN lock_not_available THEN
        NULL; -- somebody reads it for long: by rows, then
      END;
    END IF;
    EXECUTE format('DELETE FROM %1$s WHERE ctid = ANY (ARRAY(SELECT o.ctid FROM %1$s o
      WHERE o.first_position <= $1 AND o.last_position <= $1 AND o.first_position < $2 ORDER BY o.first_position LIMIT $3))', rng.name)
      USING cleaned, top, batch;
    GET DIAGNOSTICS gone = ROW_COUNT;
    removed := removed + gone;
    IF gone > 0 THEN
      more := true;
      RETURN;
    END IF;
  END LOOP;
END $function$;

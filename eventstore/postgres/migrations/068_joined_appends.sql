-- Records which appends share a caller's transaction, so that views show them together.
--
-- Serves programs from version 55 on.

-- Each append but the first of a transaction has a row. It ends at that append's last position, and begins at or shortly
-- before the transaction's first.
CREATE TABLE {schema}.joined_appends (
  first_position bigint NOT NULL,
  last_position  bigint PRIMARY KEY
);

DO $$
DECLARE
  g record;
BEGIN
  FOR g IN SELECT CASE x.grantee WHEN 0 THEN 'PUBLIC' ELSE x.grantee::regrole::text END AS role, x.privilege_type AS privilege
             FROM pg_class c, aclexplode(c.relacl) x WHERE c.oid = '{schema}.events'::regclass AND x.privilege_type IN ('SELECT', 'INSERT') LOOP
    EXECUTE format('GRANT %s ON {schema}.joined_appends TO %s', g.privilege, g.role);
  END LOOP;
END $$;

-- A writer registers "I will write somewhere above X" before it draws its first position; readers stay at or below the
-- lowest X. Once per transaction; the settings are undone with a savepoint exactly as the lock is.
CREATE OR REPLACE FUNCTION {schema}.register_position() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
  locked   boolean;
  marked   text;
  recorded bigint;
  reserved bigint;
  above    bigint;
BEGIN
  IF coalesce(current_setting('daybook.registered_{tag}', true), '') <> '1' THEN
    SELECT s.timeline, q.log_cnt INTO recorded, reserved FROM {schema}.store s, {schema}.log_position q WHERE s.singleton;
    IF recorded <> nullif({schema}.wal_timeline(), 0) OR reserved = 0 AND {schema}.sequence_behind() THEN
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
  RETURN NULL;
END $$;

-- Follows each append in a transaction that may have several. After a rejected append, the session's last position is
-- an earlier one, or it has none.
CREATE FUNCTION {schema}.note_append() RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  lowest  bigint;
  highest bigint;
BEGIN
  IF current_setting('daybook.appended_{tag}', true) IS DISTINCT FROM '1' THEN
    RETURN set_config('daybook.appended_{tag}', '1', true);
  END IF;
  lowest := nullif(current_setting('daybook.above_{tag}', true), '')::bigint + 1;
  BEGIN
    highest := currval('{schema}.log_position'::regclass);
  EXCEPTION WHEN object_not_in_prerequisite_state THEN
    RETURN NULL;
  END;
  INSERT INTO {schema}.joined_appends (first_position, last_position) SELECT lowest, highest WHERE highest > lowest ON CONFLICT DO NOTHING;
  RETURN NULL;
END $$;
GRANT EXECUTE ON FUNCTION {schema}.note_append() TO PUBLIC;

-- Waits while a worker holds back new transactions. The worker limits that time, so the caller's lock_timeout need not.
CREATE FUNCTION {schema}.pass_gate(gate bigint) RETURNS boolean LANGUAGE plpgsql SET lock_timeout = 0 AS $$
BEGIN
  RETURN pg_advisory_xact_lock_shared(gate) IS NOT NULL;
END $$;
GRANT EXECUTE ON FUNCTION {schema}.pass_gate(bigint) TO PUBLIC;

-- Keeps a dispatcher of release b12a9cb from skipping or repeating the commands in queued_commands, which it does not read.
--
-- Serves programs from version 33 on.

-- False for a process that takes every command up to the dispatcher's checkpoint as finished. While there is one, the
-- checkpoint stays before the rows of queued_commands.
ALTER TABLE {schema}.processes ADD COLUMN knows_queue boolean NOT NULL DEFAULT false;

-- Writes the row of a process. A report without workers only renews the row. The result is '' after a success,
-- 'missing' if there is no row to renew, and otherwise an SQLSTATE followed by its message. The function runs in the
-- statement that renews leases, so it raises no error and hardly waits.
CREATE OR REPLACE FUNCTION {schema}.write_report(r jsonb)
 RETURNS text
 LANGUAGE plpgsql
 SET lock_timeout TO '20ms'
AS $function$
DECLARE
  seen CONSTANT timestamptz := clock_timestamp();
  expires CONSTANT timestamptz := seen + make_interval(secs => (r->>'seconds')::float8);
  ahead CONSTANT interval := seen - (r->>'now')::timestamptz;
  erased timestamptz;
BEGIN
  IF r->'workers' IS NULL THEN
    UPDATE {schema}.processes SET seen_at = seen, expires_at = expires WHERE id = r->>'id';
    RETURN CASE WHEN FOUND THEN '' ELSE 'missing' END;
  END IF;
  UPDATE {schema}.processes
     SET seen_at = seen, expires_at = expires, stopped = (r->>'stopped')::boolean, skew = ahead, unwritten = '',
         workers = {schema}.without_errors(r->'workers', erased_at - ahead)
   WHERE id = r->>'id';
  IF FOUND THEN
    RETURN '';
  END IF;
  IF r @? '$.workers[*].last_error' THEN
    erased := (SELECT max(completed_at) FROM {schema}.erasures);
  END IF;
  DELETE FROM {schema}.processes WHERE id IN (
    SELECT id FROM {schema}.processes WHERE expires_at < seen - interval '1 day'
        OR id IN (SELECT id FROM {schema}.processes WHERE expires_at < seen ORDER BY expires_at DESC OFFSET 99)
       FOR UPDATE SKIP LOCKED);
  INSERT INTO {schema}.processes (id, host, pid, build, version, roles, started_at, seen_at, expires_at, stopped, workers, skew, erased_at, knows_queue)
  VALUES (r->>'id', r->>'host', (r->>'pid')::int, r->>'build', r->>'version', ARRAY(SELECT jsonb_array_elements_text(r->'roles')),
          (r->>'started')::timestamptz + ahead, seen, expires, (r->>'stopped')::boolean,
          {schema}.without_errors(r->'workers', erased - ahead), ahead, erased, r->'knows_queue' IS NOT NULL);
  RETURN '';
EXCEPTION WHEN OTHERS THEN
  DECLARE
    code CONSTANT text := SQLSTATE;
    failure CONSTANT text := SQLSTATE || SQLERRM;
  BEGIN
    IF code LIKE '53%' THEN -- on a full disk, the row can still say why it is out of date
      UPDATE {schema}.processes SET seen_at = seen, expires_at = expires, unwritten = code WHERE id = r->>'id';
    END IF;
    RETURN failure;
  EXCEPTION WHEN OTHERS THEN
    RETURN failure;
  END;
END $function$;

-- Decides whether a dispatcher of release b12a9cb gets the lease. If it does, it finds all unfinished commands in the outbox, so their
-- rows are deleted. A skipped update makes it stand by, as if another process had been faster. After DB006 it reports the
-- error and tries again.
CREATE FUNCTION {schema}.fence_older_dispatcher() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off SET lock_timeout = '300ms' AS $$
DECLARE
  most   CONSTANT int := 20000;  -- more rows cannot be deleted in the second that the dispatcher allows
  paused text;
BEGIN
  IF NOT EXISTS (SELECT FROM {schema}.consumers c WHERE c.consumer = NEW.consumer AND c.version = NEW.version AND c.kind = 'dispatcher') THEN
    RETURN NEW;
  END IF;
  -- A newer dispatcher asks for the lease once a second, and gets it first.
  IF OLD.owner <> NEW.owner AND OLD.expires_at BETWEEN clock_timestamp() - interval '3 seconds' AND clock_timestamp() AND EXISTS (
       SELECT FROM {schema}.processes p WHERE CASE WHEN p.knows_queue AND p.expires_at > clock_timestamp()
         THEN p.workers @? '$[*] ? (@.kind == "consumer" && @.name == "commands")' END) THEN
    RETURN NULL;
  END IF;
  PERFORM pg_advisory_xact_lock(hashtextextended('daybook queue ' || '{schema}.queued_commands'::regclass::oid, 0));
  paused := (SELECT min(t.type) FROM {schema}.command_types t WHERE t.paused_at IS NOT NULL);
  IF paused IS NOT NULL THEN
    RAISE EXCEPTION 'daybook: this release would run commands of the paused type %: deploy the newer release, or run `daybook command resume` with its CLI',
      quote_literal(paused) USING ERRCODE = 'DB006';
  END IF;
  IF EXISTS (SELECT FROM {schema}.queued_commands q WHERE q.position <= NEW.floor)
     OR EXISTS (SELECT FROM {schema}.queued_commands OFFSET most)
     OR EXISTS (SELECT FROM {schema}.queued_commands q JOIN {schema}.checkpoints c ON c.partition = q.partition AND c.applied >= q.position
                 WHERE c.consumer = NEW.consumer AND c.version = NEW.version)
     OR EXISTS (SELECT FROM {schema}.queued_commands q WHERE q.cancelled AND NOT EXISTS (
                  SELECT FROM {schema}.command_actions a WHERE a.command = q.id AND a.action = 'cancel' AND a.result = '' AND a.position >= q.position)) THEN
    RAISE EXCEPTION 'daybook: commands wait in a table that this release does not read: deploy the newer release, or stop it and run `daybook command hand-back` with its CLI'
      USING ERRCODE = 'DB006';
  END IF;
  IF EXISTS (SELECT FROM {schema}.queued_commands q WHERE q.claimed_until BETWEEN clock_timestamp() AND clock_timestamp() + interval '25 hours') THEN
    RETURN NULL;
  END IF;
  DELETE FROM {schema}.queued_commands;
  DELETE FROM {schema}.command_lanes;
  RETURN NEW;
END $$;
REVOKE EXECUTE ON FUNCTION {schema}.fence_older_dispatcher() FROM PUBLIC;

-- A worker's name is host/pid/random. A dispatcher that reads queued_commands appends "+queue".
CREATE TRIGGER fence_older_dispatcher BEFORE UPDATE OF owner ON {schema}.segments
  FOR EACH ROW WHEN (NEW.consumer = 'commands' AND NEW.owner ~ '/[0-9]+/[0-9a-f]{12}$') EXECUTE FUNCTION {schema}.fence_older_dispatcher();

-- A leader of release b12a9cb would ignore the pause of a type.
CREATE FUNCTION {schema}.refuse_ignored_pause() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  leader CONSTANT text := (SELECT g.owner FROM {schema}.segments g WHERE g.consumer = 'commands' AND g.version = 1
                              AND g.expires_at > clock_timestamp() AND g.owner ~ '/[0-9]+/[0-9a-f]{12}$');
BEGIN
  IF leader IS NOT NULL THEN
    RAISE EXCEPTION 'daybook: the dispatcher % runs an earlier release, which cannot pause a command type: upgrade or stop that process first', leader
      USING ERRCODE = 'object_not_in_prerequisite_state';
  END IF;
  RETURN NEW;
END $$;

CREATE TRIGGER refuse_ignored_pause BEFORE INSERT OR UPDATE OF paused_at ON {schema}.command_types
  FOR EACH ROW WHEN (NEW.paused_at IS NOT NULL) EXECUTE FUNCTION {schema}.refuse_ignored_pause();

-- Decides whether a dispatcher of release b12a9cb gets the lease. If it does, it finds all unfinished commands in the outbox, so their
-- rows are deleted. A skipped update makes it stand by, as if another process had been faster. After DB006 it reports the
-- error and tries again.
CREATE OR REPLACE FUNCTION {schema}.fence_older_dispatcher()
 RETURNS trigger
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
 SET lock_timeout TO '300ms'
AS $function$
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
END $function$;

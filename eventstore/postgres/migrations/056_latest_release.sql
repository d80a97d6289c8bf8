-- Programs run on this schema only from release b93cd91c on. The next line makes older ones refuse to start.
--
-- Serves programs from version 55 on.

-- A process of release b12a9cb or an earlier one may have run through the migration. Its workers go on until a newer
-- process has run, or has imported events. After that they get no lease, timer, command or move, and renew no lease, so
-- newer workers take over as after a crash. They may still commit what they began under a lease.
CREATE FUNCTION {schema}.refuse_older_worker() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
  IF EXISTS (SELECT FROM {schema}.processes p, {schema}.migrations m WHERE p.knows_queue AND m.version = 56 AND p.expires_at > m.applied_at)
     OR EXISTS (SELECT FROM {schema}.imports) THEN
    RAISE EXCEPTION 'daybook: this program is older than the schema, and must not run beside the newer release: restart it with that release'
      USING ERRCODE = 'DB006';
  END IF;
  RETURN NULL;
END $$;
REVOKE EXECUTE ON FUNCTION {schema}.refuse_older_worker() FROM PUBLIC;

-- The name of such a worker ends with 12 random digits, and later names with 14. Only such a worker claims an offer.
CREATE TRIGGER refuse_older_worker AFTER UPDATE OF expires_at ON {schema}.segments
  FOR EACH ROW WHEN (NEW.owner ~ '/[0-9]+/[0-9a-f]{12}(#[01]+)?$' AND NEW.expires_at > clock_timestamp()) EXECUTE FUNCTION {schema}.refuse_older_worker();
CREATE TRIGGER refuse_older_worker AFTER UPDATE OF owner ON {schema}.timers
  FOR EACH ROW WHEN (NEW.owner ~ '/[0-9]+/[0-9a-f]{12}$') EXECUTE FUNCTION {schema}.refuse_older_worker();
CREATE TRIGGER refuse_older_worker AFTER UPDATE OF expires_at ON {schema}.command_offers
  FOR EACH ROW WHEN (NEW.token IS NOT NULL AND NEW.expires_at > clock_timestamp()) EXECUTE FUNCTION {schema}.refuse_older_worker();
-- The trigger describe_older_move has set this name. Such a caller would leave the tenant's waiting commands behind.
CREATE TRIGGER refuse_older_worker AFTER UPDATE OF mover ON {schema}.placements
  FOR EACH ROW WHEN (NEW.worker = 'an earlier release' AND NEW.requested_at IS DISTINCT FROM OLD.requested_at)
  EXECUTE FUNCTION {schema}.refuse_older_worker();

-- A consumer of release b12a9cb or an earlier one would repeat the effects of imported events. As for the workers, an
-- impossibly late end of a lease means that the clock was set back.
CREATE FUNCTION {schema}.refuse_import_beside_older() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
  worker CONSTANT text := (SELECT min(g.owner) FROM {schema}.segments g WHERE g.owner ~ '/[0-9]+/[0-9a-f]{12}(#[01]+)?$'
                              AND g.expires_at BETWEEN clock_timestamp() AND clock_timestamp() + interval '25 hours');
BEGIN
  IF worker IS NOT NULL THEN
    RAISE EXCEPTION 'daybook: the worker % runs an earlier release, which would repeat the effects of imported events: stop that process first (a killed one counts until its lease ends)', worker
      USING ERRCODE = 'object_not_in_prerequisite_state';
  END IF;
  RETURN NULL;
END $$;
REVOKE EXECUTE ON FUNCTION {schema}.refuse_import_beside_older() FROM PUBLIC;

CREATE TRIGGER refuse_import_beside_older AFTER INSERT ON {schema}.imports
  FOR EACH STATEMENT EXECUTE FUNCTION {schema}.refuse_import_beside_older();

-- A process of release b12a9cb or an earlier one may have run through the migration. Its workers go on until a newer
-- process has run, or has imported events. After that they get no lease, timer, command or move, and renew no lease, so
-- newer workers take over as after a crash. They may still commit what they began under a lease.
CREATE OR REPLACE FUNCTION {schema}.refuse_older_worker()
 RETURNS trigger
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
AS $function$
BEGIN
  IF EXISTS (SELECT FROM {schema}.processes p, {schema}.migrations m WHERE p.knows_queue AND m.version = 56 AND p.expires_at > m.applied_at)
     OR EXISTS (SELECT FROM {schema}.imports) THEN
    RAISE EXCEPTION 'daybook: this program is older than the schema, and must not run beside the newer release: restart it with that release'
      USING ERRCODE = 'DB006';
  END IF;
  RETURN NULL;
END $function$;

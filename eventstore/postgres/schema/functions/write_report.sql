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
  INSERT INTO {schema}.processes (id, host, pid, build, version, roles, started_at, seen_at, expires_at, stopped, workers, skew, erased_at)
  VALUES (r->>'id', r->>'host', (r->>'pid')::int, r->>'build', r->>'version', ARRAY(SELECT jsonb_array_elements_text(r->'roles')),
          (r->>'started')::timestamptz + ahead, seen, expires, (r->>'stopped')::boolean,
          {schema}.without_errors(r->'workers', erased - ahead), ahead, erased);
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

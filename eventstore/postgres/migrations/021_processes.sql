-- Each process reports its workers: their progress, and the causes of their failures. Older programs write no row.
--
-- Serves programs from version 4 on.

-- Only the primary key has an index, and pages are half empty, so renewing a row needs no new space on disk.
CREATE TABLE {schema}.processes (
  id         text COLLATE "C" PRIMARY KEY,
  host       text        NOT NULL,
  pid        int         NOT NULL,
  build      text        NOT NULL,
  version    text        NOT NULL,
  roles      text[]      NOT NULL,
  started_at timestamptz NOT NULL,
  seen_at    timestamptz NOT NULL,
  expires_at timestamptz NOT NULL,
  stopped    boolean     NOT NULL DEFAULT false,
  workers    jsonb       NOT NULL,            -- its times are by the clock of the process
  skew       interval    NOT NULL,            -- the database's clock minus that of the process
  unwritten  text        NOT NULL DEFAULT '', -- the SQLSTATE, while workers cannot be replaced
  erased_at  timestamptz                      -- the latest erasure; older error texts are not stored again
) WITH (fillfactor = 50);

CREATE FUNCTION {schema}.without_errors(workers jsonb, until timestamptz) RETURNS jsonb LANGUAGE sql STABLE AS $$
  SELECT coalesce(jsonb_agg(CASE WHEN (w #>> '{last_error,at}')::timestamptz <= until
                                 THEN jsonb_set(w, '{last_error,error}', '"[erased]"') ELSE w END ORDER BY n), '[]')
    FROM jsonb_array_elements(workers) WITH ORDINALITY AS x(w, n)
$$;

-- Writes the row of a process. A report without workers only renews the row. The result is '' after a success,
-- 'missing' if there is no row to renew, and otherwise an SQLSTATE followed by its message. The function runs in the
-- statement that renews leases, so it raises no error and hardly waits.
CREATE FUNCTION {schema}.write_report(r jsonb) RETURNS text LANGUAGE plpgsql SET lock_timeout = '20ms' AS $$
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
END $$;

-- Nothing links an error text to a subject, so every completed erasure removes them all. As a trigger, this also covers
-- the erasures of older programs.
CREATE FUNCTION {schema}.erase_reports() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  UPDATE {schema}.processes SET workers = {schema}.without_errors(workers, 'infinity'), erased_at = clock_timestamp()
   WHERE id IN (SELECT id FROM {schema}.processes ORDER BY id FOR NO KEY UPDATE);
  RETURN NULL;
END $$;
REVOKE EXECUTE ON FUNCTION {schema}.erase_reports() FROM PUBLIC;
CREATE TRIGGER erase_reports AFTER UPDATE OF completed_at ON {schema}.erasures FOR EACH STATEMENT EXECUTE FUNCTION {schema}.erase_reports();

-- Existing roles need no new grants.
SELECT {schema}.copy_grants('{schema}.consumers', '{schema}.processes');

DO $upgrade$
DECLARE
  -- How long to wait for other sessions before giving up.
  deadline constant timestamptz := clock_timestamp() + interval '{patience}';
  -- The relations on which the migrations below exclude all access, and those on which they exclude only writes.
  no_access constant regclass[] := array_remove({no_access}, NULL);
  no_writes constant regclass[] := array_remove({no_writes}, NULL);
  deadlock_ms constant int := extract(epoch FROM current_setting('deadlock_timeout')::interval) * 1000;
  former_timeout constant text := current_setting('lock_timeout');
  queue     regclass[] := no_access || no_writes;
  attempt   int := 0;
  allowance interval;    -- the longest that an attempt lets traffic queue
  awaited   text[];      -- the transactions that held a conflicting lock when the wait began
  pending   regclass;    -- the relation that is being locked
  began     timestamptz;
  blocker   text;
  -- Programs that were built for an earlier schema version than this cannot run beside the pending migrations.
  oldest    constant int := {oldest};
  installed int;
  reports   jsonb;
  survivors text;
BEGIN
  PERFORM set_config('lock_timeout', '0', true);
  PERFORM pg_advisory_xact_lock(hashtextextended('daybook migrate {tag}', 0));
{check}
  LOOP
    -- Traffic queues behind a lock request that waits. Request nothing until the present holders have finished.
    awaited := NULL;
    WHILE queue <> '{}' LOOP
      SELECT array_agg(l.virtualtransaction) INTO awaited
        FROM pg_locks l LEFT JOIN pg_inherits i ON i.inhrelid = l.relation
       WHERE l.database = (SELECT oid FROM pg_database WHERE datname = current_database())
         AND l.granted AND l.pid IS DISTINCT FROM pg_backend_pid()
         AND l.mode NOT IN ('ShareUpdateExclusiveLock', 'SIReadLock')
         AND (ARRAY[l.relation, i.inhparent] && no_access::oid[]
              OR ARRAY[l.relation, i.inhparent] && no_writes::oid[] AND l.mode NOT IN ('AccessShareLock', 'RowShareLock'))
         AND (awaited IS NULL OR l.virtualtransaction = ANY (awaited));
      EXIT WHEN awaited IS NULL OR clock_timestamp() > deadline;
      PERFORM pg_sleep(0.05);
    END LOOP;

    -- A process counts as alive while its report does, or while it holds a lease if it has no report. No program starts
    -- on an earlier schema than its own, so one that does not state its version has the installed one at most.
    installed := (SELECT coalesce(max(version), 0) FROM {schema}.migrations);
    reports := '[]';
    IF to_regclass('{schema}.processes') IS NOT NULL THEN
      reports := (SELECT coalesce(jsonb_agg(p), '[]') FROM (
        SELECT id, coalesce((workers #>> '{0,schema_version}')::int, installed) AS built_for, expires_at,
               NOT stopped AND clock_timestamp() BETWEEN seen_at AND expires_at AS alive FROM {schema}.processes) p);
    END IF;
    IF to_regclass('{schema}.segments') IS NOT NULL THEN
      WITH reported AS (
        SELECT substring(r.id FROM '^(.*/[0-9]+)/') AS process, r.*
          FROM jsonb_to_recordset(reports) r(id text, built_for int, expires_at timestamptz, alive boolean)),
      living AS (
        SELECT coalesce(r.process, r.id) AS process, r.expires_at FROM reported r WHERE r.alive AND r.built_for < oldest
        UNION ALL
        SELECT holder, g.expires_at FROM {schema}.segments g, substring(g.owner FROM '^([^ ]*/[0-9]+)/') holder
         WHERE installed < oldest AND holder IS NOT NULL AND NOT EXISTS (SELECT FROM reported r WHERE r.process = holder)
           AND g.expires_at BETWEEN clock_timestamp() AND clock_timestamp() + interval '25 hours')
      SELECT string_agg(format('%s (for another %s s)', regexp_replace(p.process, '^(.*)/([0-9]+)$', 'process \2 on host \1'),
                               ceil(extract(epoch FROM p.expires_at - clock_timestamp()))), ', ' ORDER BY p.process) INTO survivors
        FROM (SELECT l.process, max(l.expires_at) AS expires_at FROM living l GROUP BY l.process) p;
    END IF;
    IF survivors IS NOT NULL THEN
      RAISE EXCEPTION 'processes of an earlier release cannot run beside schema version %, and these count as alive: %: %', oldest, survivors,
        'stop them and migrate again; if one was killed, wait for the time that is shown' USING ERRCODE = 'object_in_use';
    END IF;
    EXIT WHEN awaited IS NOT NULL;

    -- An attempt that fails releases all its locks. It ends before the server would look for a deadlock.
    allowance := least(50 << attempt % 4, deadlock_ms / 2) * interval '1 ms';
    attempt := attempt + 1;
    began := NULL;
    BEGIN
      -- This mode blocks no traffic. Autovacuum gives way only to a request that waits for deadlock_timeout.
      PERFORM set_config('lock_timeout', (deadlock_ms + 1000)::text, true);
      FOREACH pending IN ARRAY queue LOOP
        CONTINUE WHEN (SELECT relkind = 'v' FROM pg_class WHERE oid = pending);
        EXECUTE format('LOCK TABLE %s IN SHARE UPDATE EXCLUSIVE MODE', pending);
      END LOOP;
      began := clock_timestamp();
      FOREACH pending IN ARRAY queue LOOP
        PERFORM set_config('lock_timeout', greatest(extract(epoch FROM began + allowance - clock_timestamp()) * 1000, 1)::int::text, true);
        -- LOCK TABLE on a view would also lock everything that the view reads.
        EXECUTE (SELECT CASE WHEN relkind = 'v' THEN format('ALTER VIEW %s OWNER TO %s', pending, relowner::regrole)
                             WHEN pending = ANY (no_access) THEN format('LOCK TABLE %s IN ACCESS EXCLUSIVE MODE', pending)
                             ELSE format('LOCK TABLE %s IN SHARE ROW EXCLUSIVE MODE', pending) END
                   FROM pg_class WHERE oid = pending);
      END LOOP;
      pending := NULL;
      PERFORM set_config('lock_timeout', (extract(epoch FROM allowance) * 1000)::int::text, true);
{migrations}
      PERFORM set_config('lock_timeout', former_timeout, true);
      RETURN;
    EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
      NULL;
    WHEN query_canceled THEN
      -- The server reports a lock timeout as a cancellation if it expires just as one lock is granted.
      IF pending IS NULL OR began IS NULL OR clock_timestamp() < began + allowance - interval '1 ms' THEN RAISE; END IF;
    END;
    EXIT WHEN clock_timestamp() > deadline;
    -- The holder of this relation may have been waiting for one that was locked before it.
    IF pending IS NOT NULL THEN
      queue := pending || array_remove(queue, pending);
    END IF;
    PERFORM pg_sleep(extract(epoch FROM allowance) * (3 + random()));
  END LOOP;

  -- The text of the blocker's query is left out, because it can hold personal data.
  PERFORM pg_stat_clear_snapshot();
  SELECT CASE WHEN l.pid IS NULL THEN 'a prepared transaction'
              ELSE format('session %s (%s)', l.pid, concat_ws(', ', 'application ' || quote_literal(nullif(a.application_name, '')),
                     nullif(a.backend_type, 'client backend'), 'role ' || quote_ident(a.usename),
                     'in a transaction since ' || date_trunc('second', a.xact_start))) END
         || format(' holds a lock on %I.%I', n.nspname, c.relname) INTO blocker
    FROM pg_locks l JOIN pg_class c ON c.oid = l.relation JOIN pg_namespace n ON n.oid = c.relnamespace
    LEFT JOIN pg_inherits i ON i.inhrelid = c.oid LEFT JOIN pg_stat_activity a ON a.pid = l.pid
   WHERE l.database = (SELECT oid FROM pg_database WHERE datname = current_database())
     AND l.granted AND l.pid IS DISTINCT FROM pg_backend_pid() AND c.relkind IN ('r', 'p', 'v')
     AND (n.oid = to_regnamespace('{schema}') OR c.oid = ANY (queue))
   ORDER BY l.virtualtransaction = ANY (awaited) DESC, (awaited IS NULL AND pending IN (c.oid, i.inhparent)) IS TRUE DESC,
            l.mode <> 'AccessShareLock' OR c.oid = ANY (no_access) DESC, a.xact_start, c.oid = ANY (queue) DESC, c.oid
   LIMIT 1;
  RAISE EXCEPTION '%', coalesce(blocker, 'other sessions hold locks on the tables of the store') USING ERRCODE = 'lock_not_available',
    HINT = 'Nothing was changed. Let that transaction finish, or end it, and migrate again.';
END $upgrade$

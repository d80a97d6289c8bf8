-- Projections are rebuilt beside the version that readers use, and then switched in one transaction.
--
-- Serves programs from version 4 on.
--
-- A build is one row of consumers. Version N of a view is stored in the table name_vN, and that of a handler projection
-- in the schema name_vN. A rebuild of the same version is a shadow: it has the version -N and is stored in name_vN$next.
-- Existing projections get their rows when an application or operator of this release first uses them.

-- Running programs lock these two tables in either order. Waiting for one while holding the other could deadlock.
DO $$
DECLARE
  timeout text := current_setting('lock_timeout');
BEGIN
  PERFORM set_config('lock_timeout', '200ms', true);
  FOR attempt IN 1 .. 100 LOOP
    BEGIN
      LOCK TABLE {schema}.segments, {schema}.consumers IN SHARE ROW EXCLUSIVE MODE;
      EXIT;
    EXCEPTION WHEN lock_not_available THEN
      IF attempt = 100 THEN RAISE; END IF;
      PERFORM pg_sleep(0.2);
    END;
  END LOOP;
  PERFORM set_config('lock_timeout', timeout, true);
END $$;

CREATE TABLE {schema}.projection_versions (
  consumer    text COLLATE "C" NOT NULL,
  version     int     NOT NULL,
  role        text    NOT NULL CHECK (role IN ('building', 'active', 'retired')),
  intent      text    NOT NULL DEFAULT 'auto' CHECK (intent IN ('auto', 'manual', 'requested', 'rejected')),  -- when to activate it
  target      bigint  NOT NULL DEFAULT 0,             -- it is complete from this position on; -1: CatchUp chose the position
  home        text    NOT NULL DEFAULT 'readmodels',  -- the schema of the SQL views that readers use
  tables      text[],                                 -- Projection.Tables; NULL for other projections
  claimed     text[],                                 -- tables that a handler without Tables may write; NULL: any
  types       text[],                                 -- the event types that it handles; NULL: unknown
  added       text[]  NOT NULL DEFAULT '{}',          -- those of types that some deployed code lacks; only grows
  fields      text[],                                 -- of a view's jsonb columns when it was first seen; NULL: unknown
  prepared    boolean NOT NULL DEFAULT true,          -- its tables exist
  adopted     boolean NOT NULL DEFAULT false,         -- an earlier release installed it
  overwritten boolean NOT NULL DEFAULT false,         -- another version has taken its tables
  tracked     boolean NOT NULL DEFAULT false,         -- inline: appends are queued in projection_pending
  backfilled  bigint  NOT NULL DEFAULT 0,             -- inline: the log is applied up to here; it ends at target
  key_rule    text    NOT NULL DEFAULT '',            -- how the keys of a segmented view relate to partitions
  throttle    int     NOT NULL DEFAULT 0 CHECK (throttle >= 0),  -- events per second while inactive; 0: no limit
  rate        float8  NOT NULL DEFAULT 0,             -- log positions per second, as last measured
  problem     text    NOT NULL DEFAULT '',            -- why it cannot become active
  generation  uuid    NOT NULL DEFAULT gen_random_uuid(),        -- a change restarts its workers
  seen_until  timestamptz NOT NULL DEFAULT '-infinity',          -- heartbeat of the processes that define it
  retired_at  timestamptz,
  PRIMARY KEY (consumer, version),
  FOREIGN KEY (consumer, version) REFERENCES {schema}.consumers ON DELETE CASCADE
) WITH (fillfactor = 50);
CREATE UNIQUE INDEX projection_active ON {schema}.projection_versions (consumer) WHERE role = 'active';

-- Events that an inline view has yet to apply. A foreign key would make every append lock the view's row.
CREATE TABLE {schema}.projection_pending (
  consumer text COLLATE "C" NOT NULL,
  version  int    NOT NULL,
  position bigint NOT NULL,
  PRIMARY KEY (consumer, version, position)
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000);

-- Requests to verify a view or repair one key. A worker leases the row and stores the result; the requester deletes it.
CREATE TABLE {schema}.projection_checks (
  id         uuid PRIMARY KEY,
  consumer   text COLLATE "C" NOT NULL,
  version    int    NOT NULL,
  repair_key text,                                      -- NULL: verify
  attempt    int    NOT NULL DEFAULT 0,                 -- the fencing token of the lease
  expires_at timestamptz NOT NULL DEFAULT '-infinity',  -- of the lease
  done       bigint NOT NULL DEFAULT 0,                 -- progress, out of total
  total      bigint NOT NULL DEFAULT 0,
  report     jsonb,
  error      text,
  ended_at   timestamptz,
  FOREIGN KEY (consumer, version) REFERENCES {schema}.consumers ON DELETE CASCADE
);

-- The builds that have reached their target in the reader's snapshot. The SQL view of a projection looks itself up here
-- with its owner's rights, so its readers need none on the store.
--
-- A view's definition does not follow snapshots. A long transaction can therefore be led to a rebuilt schema whose rows it
-- cannot see. Its snapshot of pg_namespace then disagrees with to_regnamespace, which is always current.
CREATE VIEW {schema}.projection_complete AS
SELECT v.consumer, v.version FROM {schema}.projection_versions v
 WHERE v.target <= coalesce((SELECT min(s.floor) FROM {schema}.segments s WHERE s.consumer = v.consumer AND s.version = v.version), v.backfilled)
   AND (v.tables IS NULL OR (SELECT n.oid = to_regnamespace(n.nspname) FROM pg_namespace n WHERE n.nspname = (v.consumer || '_v' || v.version)::name));

-- Gives SQL readers an error in place of partial rows.
CREATE FUNCTION {schema}.require_complete(p_name text, p_version int, p_complete boolean) RETURNS boolean
LANGUAGE plpgsql STABLE PARALLEL SAFE AS $$
BEGIN
  IF p_complete THEN RETURN true; END IF;
  RAISE EXCEPTION 'daybook: projection % version % is rebuilding', p_name, p_version
    USING ERRCODE = 'DB008', HINT = 'Retry in a new transaction. "daybook projection show" reports the progress.';
END $$;

-- Refuses the lease and the commit of a worker that would corrupt a projection. Workers of every release wait on DB006
-- without counting an attempt. The owners 'hold' and 'operator' are reservations, not workers.
CREATE FUNCTION {schema}.fence_projection() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
  v       record;
  lacking text[];
BEGIN
  SELECT p.role, p.added INTO v FROM {schema}.projection_versions p WHERE p.consumer = NEW.consumer AND p.version = NEW.version;
  IF NOT FOUND THEN RETURN NULL; END IF;
  -- register_position has marked the transaction if it appended or enqueued. Only the active version may do that.
  IF v.role <> 'active' AND current_setting('daybook.registered_{tag}', true) = '1' THEN
    RAISE EXCEPTION 'daybook: projection % version % is inactive and cannot emit: deploy the active version, or compile this one with the current release',
      NEW.consumer, NEW.version USING ERRCODE = 'DB006';
  END IF;
  IF v.added = '{}' THEN RETURN NULL; END IF;
  -- A worker's name ends with # and a digit for each added type: 1 if it handles that type. It may run until an event of
  -- a type that it lacks exists.
  lacking := ARRAY(SELECT a.type FROM unnest(v.added) WITH ORDINALITY AS a(type, n)
                    WHERE substr(substring(NEW.owner FROM '#([01]+)$'), a.n::int, 1) IS DISTINCT FROM '1');
  IF lacking <> '{}' THEN
    IF least((SELECT min(e.position) FROM {schema}.events e WHERE e.position > OLD.floor AND e.type = ANY (lacking)),
             (SELECT min(o.first_position) FROM {schema}.outbox o WHERE o.first_position > OLD.floor AND o.type = ANY (lacking))) IS NOT NULL THEN
      RAISE EXCEPTION 'daybook: this process would skip events of the types % in projection % version %: deploy code that handles them, or raise Version',
        lacking, NEW.consumer, NEW.version USING ERRCODE = 'DB006';
    END IF;
  END IF;
  RETURN NULL;
END $$;
CREATE TRIGGER fence_projection AFTER UPDATE OF owner, committed_at ON {schema}.segments
  FOR EACH ROW WHEN (NEW.owner NOT IN ('', 'hold', 'operator')) EXECUTE FUNCTION {schema}.fence_projection();

-- Queues appended events for tracked inline views, also when the appender does not know the view.
CREATE FUNCTION {schema}.queue_inline() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
  INSERT INTO {schema}.projection_pending (consumer, version, position)
  SELECT v.consumer, v.version, e.position
    FROM {schema}.projection_versions v JOIN appended e ON e.type = ANY (v.types) WHERE v.tracked;
  IF NOT FOUND THEN RETURN NULL; END IF;
  PERFORM set_config('daybook.inline_unclaimed', '1', true);
  -- Now and then, stop queueing for versions that are no longer deployed. Returning to one rebuilds it.
  IF EXISTS (SELECT FROM appended e WHERE e.position % 10007 = 0) THEN
    UPDATE {schema}.projection_versions SET tracked = false, backfilled = 0, target = greatest(target, 1)
     WHERE (consumer, version) IN (
       SELECT v.consumer, v.version FROM {schema}.projection_versions v
        WHERE v.tracked AND v.role <> 'active' AND (v.seen_until < clock_timestamp() OR v.intent = 'rejected')
          AND EXISTS (SELECT FROM {schema}.projection_pending p WHERE p.consumer = v.consumer AND p.version = v.version OFFSET 100000)
          FOR NO KEY UPDATE SKIP LOCKED);
  END IF;
  RETURN NULL;
END $$;

-- The hook of an earlier release does not take its events from the queue, so they would be folded twice.
-- Install attaches this to the tables of inline views. The arguments are the name and the version.
CREATE FUNCTION {schema}.guard_inline() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  IF EXISTS (SELECT FROM {schema}.projection_versions v WHERE v.consumer = TG_ARGV[0] AND v.version = TG_ARGV[1]::int AND v.tracked) THEN
    RAISE EXCEPTION 'daybook: inline view % version % would fold this event twice: compile the application with the current release', TG_ARGV[0], TG_ARGV[1];
  END IF;
  RETURN NULL;
END $$;
GRANT EXECUTE ON FUNCTION {schema}.guard_inline() TO PUBLIC;

-- Waits for running appends, blocks new ones until the transaction ends, and returns the end of the log. The first call
-- creates the trigger for queue_inline, so a store that never changes an inline view does not pay for it.
CREATE FUNCTION {schema}.track_inline() RETURNS bigint LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
BEGIN
  LOCK TABLE ONLY {schema}.events IN SHARE ROW EXCLUSIVE MODE;
  IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = '{schema}.events'::regclass AND tgname = 'queue_inline') THEN
    CREATE TRIGGER queue_inline AFTER INSERT ON {schema}.events REFERENCING NEW TABLE AS appended
      FOR EACH STATEMENT EXECUTE FUNCTION {schema}.queue_inline();
  END IF;
  RETURN (SELECT coalesce(max(e.position), 0) FROM {schema}.events e);
END $$;

-- The remaining functions have their caller's rights.

-- Grants on dst the privileges that roles have on src and on the columns that both share.
CREATE FUNCTION {schema}.copy_grants(src regclass, dst regclass) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  g record;
BEGIN
  FOR g IN WITH granted AS (
             SELECT c.oid, '' AS col, x.* FROM pg_class c, aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) x WHERE c.oid IN (src, dst)
             UNION ALL
             SELECT a.attrelid, format('(%I)', a.attname), x.* FROM pg_attribute a, aclexplode(a.attacl) x
              WHERE a.attrelid IN (src, dst) AND a.attname IN (SELECT attname FROM pg_attribute WHERE attrelid = dst AND NOT attisdropped))
           SELECT privilege_type, col, grantee, is_grantable FROM granted WHERE oid = src
           EXCEPT
           SELECT privilege_type, col, grantee, is_grantable FROM granted WHERE oid = dst LOOP
    EXECUTE format('GRANT %s %s ON %s TO %s %s', g.privilege_type, g.col, dst,
      CASE g.grantee WHEN 0 THEN 'PUBLIC' ELSE g.grantee::regrole::text END, CASE WHEN g.is_grantable THEN 'WITH GRANT OPTION' END);
  END LOOP;
END $$;

-- Creates on dst the indexes that were added to src by hand, unless their columns no longer fit. Indexes that belong to a
-- projection's definition have the comment 'daybook'.
CREATE FUNCTION {schema}.copy_indexes(src regclass, dst regclass) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  i record;
BEGIN
  FOR i IN SELECT indisunique, substring(pg_get_indexdef(indexrelid) FROM ' USING .*') AS def FROM pg_index
            WHERE indrelid = src AND indisvalid AND NOT indisprimary AND obj_description(indexrelid, 'pg_class') IS DISTINCT FROM 'daybook'
           EXCEPT
           SELECT indisunique, substring(pg_get_indexdef(indexrelid) FROM ' USING .*') FROM pg_index WHERE indrelid = dst AND indisvalid LOOP
    BEGIN
      EXECUTE format('CREATE %s INDEX ON %s %s', CASE WHEN i.indisunique THEN 'UNIQUE' END, dst, i.def);
    EXCEPTION WHEN undefined_column OR undefined_function OR undefined_object OR datatype_mismatch THEN
      RAISE WARNING 'daybook: the index% does not fit % and was not copied', i.def, dst;
    END;
  END LOOP;
END $$;

-- Makes home.plain a view of query, and preserves its options, grants and dependent views. It fails if a dependent does
-- not fit the new columns. A table of that name is renamed to plain$old.
CREATE FUNCTION {schema}.point_view(home text, plain text, query text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  target     text := format('%I.%I', home, plain);
  former     regclass := to_regclass(target);
  kind       "char";
  options    text;
  dependents text[];
  statement  text;
BEGIN
  IF former IS NULL THEN
    EXECUTE format('CREATE VIEW %s AS %s', target, query);
    RETURN;
  END IF;
  SELECT relkind, CASE relkind WHEN 'v' THEN 'WITH (' || array_to_string(reloptions, ',') || ')' END
    INTO kind, options FROM pg_class WHERE oid = former;
  BEGIN
    EXECUTE format('CREATE OR REPLACE VIEW %s %s AS %s', target, options, query);
    RETURN;
  EXCEPTION WHEN invalid_table_definition OR wrong_object_type THEN
    NULL;  -- columns were removed or changed, or it is a table
  END;
  -- These definitions are read before the rename, so they name the new view.
  dependents := ARRAY(
    SELECT DISTINCT format('CREATE OR REPLACE VIEW %s %s AS %s', c.oid::regclass, 'WITH (' || array_to_string(c.reloptions, ',') || ')', pg_get_viewdef(c.oid))
      FROM pg_depend d JOIN pg_rewrite r ON d.classid = 'pg_rewrite'::regclass AND r.oid = d.objid JOIN pg_class c ON c.oid = r.ev_class
     WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid = former AND c.oid <> former);
  EXECUTE format('ALTER TABLE %s RENAME TO %I', target, plain || CASE kind WHEN 'v' THEN '$tmp' ELSE '$old' END);
  EXECUTE format('CREATE VIEW %s %s AS %s', target, options, query);
  PERFORM {schema}.copy_grants(former, target::regclass);
  FOREACH statement IN ARRAY dependents LOOP
    BEGIN
      EXECUTE statement;
    EXCEPTION WHEN wrong_object_type THEN
      RAISE EXCEPTION 'daybook: the materialized view % depends on %, whose columns change: drop it, and create it again after the switch',
        substring(statement FROM 'VIEW ((?:"[^"]*"|[^ "])+)'), target;
    WHEN syntax_error_or_access_rule_violation THEN
      RAISE EXCEPTION 'daybook: % depends on % and cannot follow its new columns (%): change or drop it',
        substring(statement FROM 'VIEW ((?:"[^"]*"|[^ "])+)'), target, SQLERRM;
    END;
  END LOOP;
  IF kind = 'v' THEN EXECUTE format('DROP VIEW %s', former); END IF;
END $$;

-- Drops the schema of a handler projection's build, unless that would also drop an object of another schema.
CREATE FUNCTION {schema}.drop_version_schema(storage text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  ns        oid := to_regnamespace(quote_ident(storage));
  dependent text;
BEGIN
  -- Rules, triggers and defaults have no schema of their own. Their address starts with that of their table.
  SELECT min(pg_describe_object(d.classid, d.objid, d.objsubid)) INTO dependent
    FROM (SELECT m.classid, m.objid FROM pg_depend m WHERE m.refclassid = 'pg_namespace'::regclass AND m.refobjid = ns
          UNION SELECT t.tableoid, t.oid FROM pg_type t WHERE t.typnamespace = ns) inside,
         LATERAL (SELECT * FROM pg_depend x WHERE x.refclassid = inside.classid AND x.refobjid = inside.objid AND x.deptype = 'n' OFFSET 0) d
   WHERE quote_ident(storage) <> coalesce((pg_identify_object(d.classid, d.objid, 0)).schema,
                                          quote_ident((pg_identify_object_as_address(d.classid, d.objid, 0)).object_names[1]));
  IF dependent IS NOT NULL THEN
    RAISE EXCEPTION 'daybook: % depends on schema %: remove that dependency', dependent, storage;
  END IF;
  EXECUTE format('DROP SCHEMA IF EXISTS %I CASCADE', storage);
END $$;

-- All DDL that a rebuild needs, for version ver of the projection base. tables is NULL for a view. op is one of:
--
--   shadow    create the shadow table of a view
--   grants    copy the grants of version other; if that is ver, to the shadow
--   indexes   the same for indexes that were made by hand
--   swap      exchange the schemas of a handler projection and its shadow
--   publish   point the SQL views at this version
--   discard   drop the shadow
--
-- Workers have no DDL rights. Install gives each version a function home."base_vN$ddl"(op, other), which calls this one
-- with the installer's rights. It passes the names as literals, so workers cannot direct it at other tables.
CREATE FUNCTION {schema}.projection_ddl(home text, base text, ver int, tables text[], op text, other int) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
DECLARE
  live   text := base || '_v' || ver;
  shadow text := live || '$next';
  form   text := CASE WHEN tables IS NULL THEN '%1$I.%2$I' ELSE '%2$I.%3$I' END;  -- of home, storage, table
  t      text;
  src    regclass;
  dst    regclass;
BEGIN
  -- current_user may be the installer here, so this looks at the role of the session.
  IF NOT has_table_privilege(coalesce(nullif(current_setting('role'), 'none')::name, session_user), '{schema}.consumers', 'UPDATE') THEN
    RAISE EXCEPTION 'daybook: only a role that may run projections may rebuild them' USING ERRCODE = 'insufficient_privilege';
  END IF;
  IF op = 'shadow' AND tables IS NULL THEN
    EXECUTE format('CREATE TABLE %1$I.%2$I (LIKE %1$I.%3$I INCLUDING ALL) WITH (fillfactor = 80)', home, shadow, live);
  ELSIF op = 'discard' AND tables IS NULL THEN
    EXECUTE format('DROP TABLE IF EXISTS %I.%I', home, shadow);
  ELSIF op = 'discard' THEN
    PERFORM {schema}.drop_version_schema(shadow);
  ELSIF op = 'swap' AND tables IS NOT NULL THEN
    IF (SELECT count(DISTINCT nspowner) FROM pg_namespace WHERE nspname IN (live, shadow)) > 1 THEN
      RAISE EXCEPTION 'daybook: the schemas % and % have different owners', live, shadow USING ERRCODE = 'insufficient_privilege';
    END IF;
    EXECUTE format('ALTER SCHEMA %1$I RENAME TO %3$I; ALTER SCHEMA %2$I RENAME TO %1$I; ALTER SCHEMA %3$I RENAME TO %2$I', live, shadow, live || '$tmp');
  END IF;
  FOREACH t IN ARRAY coalesce(tables, ARRAY[base]) LOOP
    IF op = 'publish' THEN
      PERFORM {schema}.point_view(home, t,
        format('SELECT * FROM %1$s WHERE {schema}.require_complete(%2$L, %3$s,
                  EXISTS (SELECT FROM {schema}.projection_complete c WHERE c.consumer = %2$L AND c.version = %3$s))',
               format(form, home, live, t), base, ver));
    ELSIF op IN ('grants', 'indexes') THEN
      src := to_regclass(format(form, home, base || '_v' || other, t));
      dst := format(form, home, CASE other WHEN ver THEN shadow ELSE live END, t)::regclass;
      -- The caller chooses other, and may have created such a table. A real version has the owner of dst or of the SQL view.
      CONTINUE WHEN NOT EXISTS (SELECT FROM pg_class s, pg_class trusted
                                 WHERE s.oid = src AND trusted.oid IN (dst, to_regclass(format('%I.%I', home, t)))
                                   AND pg_has_role(s.relowner, trusted.relowner, 'USAGE'));
      IF op = 'grants' THEN PERFORM {schema}.copy_grants(src, dst); ELSE PERFORM {schema}.copy_indexes(src, dst); END IF;
    END IF;
  END LOOP;
END $$;

REVOKE EXECUTE ON FUNCTION {schema}.track_inline(), {schema}.queue_inline(), {schema}.fence_projection() FROM PUBLIC;
-- Stated for databases whose default privileges withhold it.
GRANT EXECUTE ON FUNCTION {schema}.require_complete(text, int, boolean), {schema}.copy_grants(regclass, regclass),
  {schema}.copy_indexes(regclass, regclass), {schema}.point_view(text, text, text), {schema}.drop_version_schema(text),
  {schema}.projection_ddl(text, text, int, text[], text, int) TO PUBLIC;

-- Existing roles need no new grants. Those that may read consumers may read the new tables, and workers may write them.
DO $$
DECLARE
  g record;
BEGIN
  FOR g IN SELECT x.privilege_type, CASE x.grantee WHEN 0 THEN 'PUBLIC' ELSE x.grantee::regrole::text END AS role
             FROM pg_class c, aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) x
            WHERE c.oid = '{schema}.consumers'::regclass AND x.privilege_type IN ('SELECT', 'UPDATE') LOOP
    EXECUTE format('GRANT %s ON {schema}.projection_versions, {schema}.projection_pending, {schema}.projection_checks TO %s',
      CASE g.privilege_type WHEN 'SELECT' THEN 'SELECT' ELSE 'INSERT, UPDATE, DELETE' END, g.role);
    EXECUTE format('GRANT %s TO %s',
      CASE g.privilege_type WHEN 'SELECT' THEN 'SELECT ON {schema}.projection_complete' ELSE 'EXECUTE ON FUNCTION {schema}.track_inline()' END, g.role);
  END LOOP;
END $$;

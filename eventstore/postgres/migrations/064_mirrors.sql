-- A mirror sends the rows of a view to another system.
--
-- Serves programs from version 55 on.

-- A mark says that a row of a view has yet to reach a mirror's target. It holds the row's key, and none of its values.
-- Each mirror also has one row in the state 'mirror', with the zero ID, its lease and the progress of its copy.
CREATE TABLE {schema}.mirror_marks (
  id            uuid NOT NULL,  -- mirror_id of the key
  mirror        text COLLATE "C" NOT NULL,
  state         text COLLATE "C" NOT NULL,  -- 'changed', 'uncopied', 'failed', 'rejected' or 'mirror'
  tenant        text COLLATE "C" NOT NULL DEFAULT '',
  key           jsonb,  -- the columns of the primary key; for a mirror, the last key of its copy
  stamp         bigint NOT NULL DEFAULT txid_current(),  -- replaced by each change of the row, or start of a copy
  changed_at    timestamptz,  -- the target has all earlier changes; NULL for a mirror that is not copying
  queued_at     timestamptz NOT NULL DEFAULT clock_timestamp(),
  consumer      text COLLATE "C",  -- the view; only a mirror has this and the following columns
  revision      bigint,  -- of the latest call; it also identifies the lease
  leased_until  timestamptz,
  copied        bigint,  -- the rows that the copy has passed
  sent_at       timestamptz,  -- the end of the latest call that succeeded
  failing_since timestamptz,
  PRIMARY KEY (id, mirror)
) WITH (fillfactor = 70, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000, vacuum_truncate = false);
CREATE INDEX mirror_marks_queue ON {schema}.mirror_marks (mirror, state, tenant, queued_at) WHERE state <> 'mirror';
-- Keys may be personal.
ALTER TABLE {schema}.mirror_marks ALTER id SET STATISTICS 0, ALTER key SET STATISTICS 0;

ALTER TABLE {schema}.erasures ADD clean_at timestamptz;  -- when its views were found clean; set only beside mirrors

-- The ID under which a target stores a row. It must never change. The times in key are in UTC.
CREATE FUNCTION {schema}.mirror_id(key jsonb) RETURNS uuid LANGUAGE sql STABLE AS $$
  SELECT encode(substr(sha256(convert_to(key::text, 'UTF8')), 1, 16), 'hex')::uuid $$;

-- Marks the rows of the transition table changed. The arguments are the mirror, the key's columns, and the name of the
-- tenant's column or ''.
CREATE FUNCTION {schema}.mark_changes() RETURNS trigger
LANGUAGE plpgsql SET timezone = 'UTC' SET plan_cache_mode = force_generic_plan SET jit = off AS $$
DECLARE
  keys jsonb[];
BEGIN
  IF NOT EXISTS (SELECT FROM changed) THEN RETURN NULL; END IF;
  -- Only this statement is planned each time. Its groups keep the arrays small.
  FOR keys IN EXECUTE format('SELECT array_agg(key) FROM (SELECT to_jsonb(k.*) AS key, row_number() OVER () AS n FROM (SELECT %s FROM changed) k) r
                               GROUP BY n / 10000', TG_ARGV[1]) LOOP
    INSERT INTO {schema}.mirror_marks AS m (id, mirror, state, tenant, key, changed_at)
    SELECT {schema}.mirror_id(k), TG_ARGV[0], 'changed', coalesce(k ->> TG_ARGV[2], ''), k, clock_timestamp() FROM unnest(keys) k
        ON CONFLICT (id, mirror) DO UPDATE
       SET stamp = excluded.stamp, state = CASE m.state WHEN 'uncopied' THEN 'changed' WHEN 'rejected' THEN 'failed' ELSE m.state END;
  END LOOP;
  RETURN NULL;
END $$;

-- The tenants whose rows another shard may be sending.
CREATE FUNCTION {schema}.unmirrored_tenants() RETURNS SETOF text LANGUAGE sql STABLE AS $$
  SELECT t.name FROM {schema}.tenants t WHERE t.state <> 'active' AND (t.state IN ('arriving', 'left') OR t.fence <> '') $$;

-- The next marks of one state. The tenants take turns, from the one after p_after. Each gives its oldest marks, or its newest.
CREATE FUNCTION {schema}.due_marks(p_mirror text, p_state text, p_after text, p_newest boolean, p_most int) RETURNS SETOF {schema}.mirror_marks
LANGUAGE plpgsql STABLE ROWS 100
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off AS $$
DECLARE
  owner   text COLLATE "C" := p_after;
  wrapped boolean := false;
  n       int;
BEGIN
  WHILE p_most > 0 LOOP
    owner := (SELECT m.tenant FROM {schema}.mirror_marks m
               WHERE m.mirror = p_mirror AND m.state = p_state AND m.state <> 'mirror' AND m.tenant > owner ORDER BY 1 LIMIT 1);
    IF owner IS NULL AND NOT wrapped THEN
      wrapped := true;
      owner := (SELECT m.tenant FROM {schema}.mirror_marks m WHERE m.mirror = p_mirror AND m.state = p_state AND m.state <> 'mirror' ORDER BY 1 LIMIT 1);
    END IF;
    EXIT WHEN owner IS NULL OR wrapped AND owner > p_after;
    CONTINUE WHEN EXISTS (SELECT FROM {schema}.unmirrored_tenants() t WHERE t = owner);
    IF p_newest THEN
      RETURN QUERY SELECT * FROM {schema}.mirror_marks m
        WHERE m.mirror = p_mirror AND m.state = p_state AND m.state <> 'mirror' AND m.tenant = owner ORDER BY m.queued_at DESC LIMIT p_most;
    ELSE
      RETURN QUERY SELECT * FROM {schema}.mirror_marks m
        WHERE m.mirror = p_mirror AND m.state = p_state AND m.state <> 'mirror' AND m.tenant = owner ORDER BY m.queued_at LIMIT p_most;
    END IF;
    GET DIAGNOSTICS n = ROW_COUNT;
    p_most := p_most - n;
  END LOOP;
END $$;

-- Drops a mirror's triggers from the tables that the caller owns, and reports whether that were all.
CREATE FUNCTION {schema}.detach_mirror(name text) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  g    record;
  done boolean := true;
BEGIN
  FOR g IN SELECT t.tgname, c.oid::regclass AS rel, pg_has_role(c.relowner, 'USAGE') AS owned FROM pg_trigger t JOIN pg_class c ON c.oid = t.tgrelid
            WHERE t.tgfoid = '{schema}.mark_changes'::regproc AND left(t.tgname, -7) = 'daybook_' || name LOOP
    IF g.owned THEN
      EXECUTE format('DROP TRIGGER %I ON %s', g.tgname, g.rel);
    END IF;
    done := done AND g.owned;
  END LOOP;
  RETURN done;
END $$;

-- Keeps earlier releases from starting while a mirror exists. It also lets a role without DDL rights remove a mirror. The
-- triggers fire during logical replication too, which does not carry the table migrations.
CREATE FUNCTION {schema}.note_mirrors() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF TG_OP = 'DELETE' THEN
    PERFORM {schema}.detach_mirror(OLD.mirror);
  END IF;
  PERFORM FROM {schema}.migrations WHERE version = 64 FOR UPDATE;
  UPDATE {schema}.migrations SET serves = CASE WHEN EXISTS (SELECT FROM {schema}.mirror_marks WHERE id = coalesce(NEW.id, OLD.id)) THEN 64 ELSE 55 END
   WHERE version = 64;
  RETURN NULL;
END $$;
CREATE TRIGGER note_new_mirror AFTER INSERT ON {schema}.mirror_marks
  FOR EACH ROW WHEN (NEW.state = 'mirror') EXECUTE FUNCTION {schema}.note_mirrors();
CREATE TRIGGER note_removed_mirror AFTER DELETE ON {schema}.mirror_marks
  FOR EACH ROW WHEN (OLD.state = 'mirror') EXECUTE FUNCTION {schema}.note_mirrors();
ALTER TABLE {schema}.mirror_marks ENABLE ALWAYS TRIGGER note_new_mirror, ENABLE ALWAYS TRIGGER note_removed_mirror;

-- A process of an earlier release may have started before the first mirror. Its writes to a view are marked like any
-- others, but it must not switch that view, complete an erasure or hand over a tenant. The arguments are the operation and
-- the SQLSTATE. A switch gets a transient one, because that release would store any other and so block the newer one too.
CREATE FUNCTION {schema}.refuse_ignored_mirror() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  ignored text;
BEGIN
  IF current_setting('daybook.knows_mirrors', true) = 'on' THEN RETURN NULL; END IF;
  ignored := (SELECT min(m.mirror) FROM {schema}.mirror_marks m
               WHERE m.id = '00000000-0000-0000-0000-000000000000' AND m.consumer = coalesce(to_jsonb(NEW) ->> 'consumer', m.consumer));
  IF ignored IS NOT NULL THEN
    RAISE EXCEPTION 'daybook: this release would % without the mirror %: leave that to the newer release', TG_ARGV[0], ignored USING ERRCODE = TG_ARGV[1];
  END IF;
  RETURN NULL;
END $$;
CREATE TRIGGER refuse_ignored_mirror AFTER UPDATE OF role ON {schema}.projection_versions
  FOR EACH ROW WHEN (OLD.role = 'active' AND NEW.role <> 'active') EXECUTE FUNCTION {schema}.refuse_ignored_mirror('switch a view', '40001');
CREATE TRIGGER refuse_ignored_mirror AFTER UPDATE OF completed_at ON {schema}.erasures
  FOR EACH ROW WHEN (OLD.completed_at IS NULL AND NEW.completed_at IS NOT NULL) EXECUTE FUNCTION {schema}.refuse_ignored_mirror('complete an erasure', 'DB006');
CREATE TRIGGER refuse_ignored_mirror AFTER UPDATE ON {schema}.tenants
  FOR EACH ROW WHEN (OLD.state = 'leaving' AND NEW.state = 'left' AND OLD.fence = '') EXECUTE FUNCTION {schema}.refuse_ignored_mirror('move a tenant', 'DB006');

-- An erasure that any release repeats must wait for the mirrors again.
CREATE FUNCTION {schema}.reset_clean_at() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  NEW.clean_at := NULL;
  RETURN NEW;
END $$;
CREATE TRIGGER reset_clean_at BEFORE UPDATE OF phase ON {schema}.erasures
  FOR EACH ROW WHEN (OLD.phase <> NEW.phase AND OLD.clean_at IS NOT NULL) EXECUTE FUNCTION {schema}.reset_clean_at();

REVOKE ALL ON FUNCTION {schema}.note_mirrors(), {schema}.refuse_ignored_mirror(), {schema}.reset_clean_at() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION {schema}.mirror_id(jsonb), {schema}.mark_changes(), {schema}.unmirrored_tenants(),
  {schema}.due_marks(text, text, text, boolean, int), {schema}.detach_mirror(text) TO PUBLIC;

-- A role gets the privileges that it has on the dead letters, which also hold keys.
DO $$
DECLARE
  g record;
BEGIN
  FOR g IN SELECT {schema}.role_name(x.grantee) AS role, x.privilege_type AS privilege FROM pg_class c, aclexplode(c.relacl) x
            WHERE c.oid = '{schema}.letters'::regclass AND x.privilege_type IN ('SELECT', 'INSERT', 'UPDATE', 'DELETE') LOOP
    EXECUTE format('GRANT %s ON {schema}.mirror_marks TO %s', g.privilege, g.role);
  END LOOP;
  FOR g IN SELECT {schema}.role_name(x.grantee) AS role FROM pg_attribute a, aclexplode(a.attacl) x
            WHERE a.attrelid = '{schema}.erasures'::regclass AND a.attname = 'completed_at' AND x.privilege_type = 'UPDATE' LOOP
    EXECUTE 'GRANT UPDATE (clean_at) ON {schema}.erasures TO ' || g.role;
  END LOOP;
END $$;

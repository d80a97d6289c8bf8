-- Readers fail when a table partition of the log is missing. SQL views obey row-level security. The objects that are
-- attached to a read model's table follow a switch, or block it.
--
-- Serves programs from version 4 on.
--
-- All functions have their caller's rights, and roles need no new grants.

-- The last position that was handed out. PostgreSQL 18 answers a role without rights with NULL, as for an unused sequence.
CREATE FUNCTION {schema}.last_drawn() RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
  IF NOT has_sequence_privilege('{schema}.log_position'::regclass, 'SELECT, USAGE') THEN
    RAISE EXCEPTION 'daybook: permission denied for sequence log_position: run GRANT SELECT ON SEQUENCE {schema}.log_position TO %',
      quote_ident(current_user) USING ERRCODE = 'insufficient_privilege';
  END IF;
  RETURN coalesce(pg_sequence_last_value('{schema}.log_position'::regclass), 0);
END $$;

-- As in version 9, but with last_drawn.
CREATE OR REPLACE FUNCTION {schema}.sequence_target() RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
  used bigint := greatest({schema}.log_end({schema}.last_drawn()), (SELECT s.timeline_start FROM {schema}.store s WHERE s.singleton));
BEGIN
  -- The sequence is read again after the rows: every visible row drew its position before.
  RETURN CASE WHEN used > {schema}.last_drawn() THEN used END;
END $$;

-- Raises DB010 if a used position in (above, upto] has no table partition in log, which is events or outbox.
-- pg_partition_root is current in every snapshot, and counts a pending DETACH CONCURRENTLY as done.
CREATE FUNCTION {schema}.require_history(above bigint DEFAULT 0, upto bigint DEFAULT 9223372036854775807, log text DEFAULT 'events')
RETURNS boolean LANGUAGE plpgsql SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
  parent regclass := '{schema}.' || log;
  r      record;
  reason text;
  remedy text;
BEGIN
  FOR r IN SELECT x.first_position AS lo, x.next_position AS hi FROM {schema}.ranges x
            WHERE x.next_position > above + 1 AND x.first_position <= upto AND above < upto
              AND pg_partition_root(to_regclass('{schema}.' || log || '_' || x.first_position)) IS DISTINCT FROM parent
            ORDER BY x.next_position LOOP
    EXIT WHEN r.lo > {schema}.last_drawn();
    -- An operator may have renamed, split or merged it.
    CONTINUE WHEN int8range(r.lo, r.hi) <@ (
      SELECT range_agg(int8range(bound[1]::bigint, bound[2]::bigint))
        FROM pg_inherits i JOIN pg_class c ON c.oid = i.inhrelid,
             regexp_match(pg_get_expr(c.relpartbound, 0), 'FROM \((?:''?(-?\d+)''?|MINVALUE)\) TO \((?:''?(\d+)''?|MAXVALUE)\)') bound
       WHERE i.inhparent = parent AND pg_partition_root(c.oid) = parent AND bound IS NOT NULL);
    reason := format('the table partition %s_%s, with the positions %2$s to %3$s, is detached or dropped', log, r.lo, r.hi - 1);
    remedy := format('restore it if necessary, and run ALTER TABLE {schema}.%1$s ATTACH PARTITION {schema}.%1$s_%2$s FOR VALUES FROM (%2$s) TO (%3$s)', log, r.lo, r.hi);
    RAISE EXCEPTION 'daybook: %: %', reason, remedy USING ERRCODE = 'DB010', DETAIL = reason, HINT = remedy, TABLE = log || '_' || r.lo;
  END LOOP;
  RETURN true;
END $$;

-- Cleaning cannot see the unsent messages of a detached table partition, and would pass them.
CREATE FUNCTION {schema}.guard_cleaning() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  PERFORM {schema}.require_history(OLD.outbox_cleaned, NEW.outbox_cleaned, 'outbox');
  RETURN NULL;
END $$;
CREATE TRIGGER guard_cleaning AFTER UPDATE OF outbox_cleaned ON {schema}.store FOR EACH ROW EXECUTE FUNCTION {schema}.guard_cleaning();

-- A query that names a table partition is not subject to the parent's grants and policies, so a new one must not allow more.
CREATE FUNCTION {schema}.restrict_range() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  statement text;
BEGIN
  FOR statement IN
    SELECT s.* FROM unnest(ARRAY['events', 'outbox']) log
      JOIN pg_class p ON p.oid = to_regclass('{schema}.' || log)
      JOIN pg_class c ON c.oid = to_regclass('{schema}.' || log || '_' || NEW.first_position), LATERAL (
           SELECT format('ALTER TABLE %s ENABLE ROW LEVEL SECURITY', c.oid::regclass) WHERE p.relrowsecurity
           UNION ALL
           SELECT format('REVOKE %s ON %s FROM %s', x.privilege_type, c.oid::regclass, {schema}.role_name(x.grantee)) FROM aclexplode(c.relacl) x
            WHERE x.grantee <> c.relowner AND (x.grantee, x.privilege_type) NOT IN (SELECT grantee, privilege_type FROM aclexplode(p.relacl))) s LOOP
    EXECUTE statement;
  END LOOP;
  RETURN NULL;
END $$;
CREATE TRIGGER restrict_range AFTER INSERT ON {schema}.ranges FOR EACH ROW EXECUTE FUNCTION {schema}.restrict_range();

CREATE FUNCTION {schema}.role_name(role oid) RETURNS text LANGUAGE sql STABLE AS $$
  SELECT CASE role WHEN 0 THEN 'PUBLIC' ELSE role::regrole::text END
$$;

-- In the functions below, a storage is the name of a view's table or of a handler projection's schema. It is NULL for
-- any other relation.

-- Replaces the names of a table and its storage in deparsed SQL.
CREATE FUNCTION {schema}.retarget(sql text, rel regclass, storage text, new_rel text, new_storage text) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  names text[] := array_remove(ARRAY[rel::text, quote_ident(storage)], NULL);
BEGIN
  FOR i IN 1 .. cardinality(names) LOOP
    sql := regexp_replace(sql, '(?<![\w$"])' || regexp_replace(names[i], '\W', '\\\&', 'g') || '(?![\w$"])', chr(i), 'g');
  END LOOP;
  RETURN replace(replace(sql, chr(1), new_rel), chr(2), coalesce(new_storage, ''));
END $$;

-- Lists the objects that are attached to rel, with the statements that make and undo each on target.
--
--   stage     when it follows: 1 as soon as target exists, 2 when target has caught up, 3 at the switch
--   digest    of its definition; equal objects of two versions have the same
--   original  it is a primary key or a default privilege, which Daybook's own tables have from the start
--   needed    it is a privilege of the table's owner, or of a role that runs projections
CREATE FUNCTION {schema}.attachments(rel regclass, storage text, target regclass, target_storage text)
RETURNS TABLE (stage int, kind text, name text, digest text, make text, undo text, original boolean, needed boolean)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
  t       pg_class := (SELECT c FROM pg_class c WHERE c.oid = rel);
  ns      pg_namespace := (SELECT n FROM pg_namespace n WHERE n.oid = t.relnamespace);
  it      text := chr(1);  -- the table, as in retarget
  change  text := 'ALTER TABLE ' || it;
BEGIN
  RETURN QUERY
  WITH shared_columns AS (
    SELECT a.* FROM pg_attribute a JOIN pg_attribute b ON b.attrelid = target AND b.attname = a.attname
     WHERE a.attrelid = rel AND a.attnum > 0 AND NOT a.attisdropped),
  granted AS (
    SELECT it AS object, '' AS col, x.* FROM aclexplode(coalesce(t.relacl, acldefault('r', t.relowner))) x
    UNION ALL SELECT it, format(' (%I)', a.attname), x.* FROM shared_columns a, aclexplode(a.attacl) x
    UNION ALL SELECT 'SCHEMA ' || chr(2), '', x.* FROM aclexplode(ns.nspacl) x WHERE ns.nspname = storage),
  -- A statement is head and body. Only the body is deparsed SQL.
  found(stage, kind, name, head, body, undo, original, needed) AS (
    SELECT DISTINCT 1, CASE g.object WHEN it THEN 'grant' ELSE 'schema grant' END, format('%s%s to %s%s', g.privilege_type, g.col, who, option),
           format('GRANT %s%s ON %s TO %s%s', g.privilege_type, g.col, g.object, who, option), '',
           format('REVOKE %s%s ON %s FROM %s CASCADE', g.privilege_type, g.col, g.object, who),
           g.object = it AND g.col = '' AND EXISTS (
             SELECT FROM pg_default_acl d, aclexplode(d.defaclacl) x
              WHERE d.defaclrole = t.relowner AND d.defaclnamespace IN (0, ns.oid) AND d.defaclobjtype = 'r'
                AND x.grantee = g.grantee AND x.privilege_type = g.privilege_type),
           g.grantee = t.relowner OR has_table_privilege(nullif(g.grantee, 0), '{schema}.consumers'::regclass, 'UPDATE') IS TRUE
      FROM granted g, {schema}.role_name(g.grantee) who, concat(CASE WHEN g.is_grantable THEN ' WITH GRANT OPTION' END) option
    UNION ALL
    SELECT 1, 'row security', s.enable, format('%s %s ROW LEVEL SECURITY', change, s.enable), '', format('%s %s ROW LEVEL SECURITY', change, s.disable), false, false
      FROM (VALUES (t.relrowsecurity, 'ENABLE', 'DISABLE'), (t.relforcerowsecurity, 'FORCE', 'NO FORCE')) s(active, enable, disable) WHERE s.active
    UNION ALL
    SELECT 1, 'policy', quote_ident(p.polname),
           format('CREATE POLICY %I ON %s AS %s FOR %s TO %s', p.polname, it, CASE WHEN p.polpermissive THEN 'PERMISSIVE' ELSE 'RESTRICTIVE' END,
             CASE p.polcmd WHEN 'r' THEN 'SELECT' WHEN 'a' THEN 'INSERT' WHEN 'w' THEN 'UPDATE' WHEN 'd' THEN 'DELETE' ELSE 'ALL' END,
             (SELECT string_agg(who, ', ' ORDER BY who) FROM unnest(p.polroles) r, {schema}.role_name(r) who)),
           concat(' USING (' || pg_get_expr(p.polqual, rel) || ')', ' WITH CHECK (' || pg_get_expr(p.polwithcheck, rel) || ')'),
           format('DROP POLICY %I ON %s', p.polname, it), false, false
      FROM pg_policy p WHERE p.polrelid = rel
    UNION ALL
    SELECT 1, 'replica identity', 'setting', change || ' REPLICA IDENTITY ',
           CASE t.relreplident WHEN 'f' THEN 'FULL' WHEN 'n' THEN 'NOTHING' ELSE
             (SELECT substring(pg_get_indexdef(i.indexrelid) FROM 'USING .*') FROM pg_index i WHERE i.indrelid = rel AND i.indisreplident) END,
           change || ' REPLICA IDENTITY DEFAULT', false, false
     WHERE t.relkind <> 'v' AND t.relreplident <> 'd'
    UNION ALL
    -- An index's name is unique in its schema, which the versions of a view share.
    SELECT 2, 'constraint', CASE WHEN k.contype = 'p' THEN 'PRIMARY KEY' WHEN named THEN quote_ident(k.conname) ELSE def END,
           change || ' ADD ' || CASE WHEN named THEN format('CONSTRAINT %I ', k.conname) ELSE '' END, def,
           format('%s DROP CONSTRAINT %I', change, k.conname),
           k.contype = 'p', false
      FROM pg_constraint k, pg_get_constraintdef(k.oid) def, coalesce(k.contype IN ('c', 'f') OR ns.nspname = storage, false) named
     WHERE k.conrelid = rel AND k.contype IN ('c', 'f', 'p', 'u', 'x') AND k.conislocal AND k.conparentid = 0
    UNION ALL
    SELECT 3, 'trigger', quote_ident(g.tgname), '', concat(pg_get_triggerdef(g.oid), '; ' || change ||
             CASE g.tgenabled WHEN 'D' THEN ' DISABLE' WHEN 'R' THEN ' ENABLE REPLICA' WHEN 'A' THEN ' ENABLE ALWAYS' END || ' TRIGGER ' || quote_ident(g.tgname)),
           format('DROP TRIGGER %I ON %s', g.tgname, it), false, false
      FROM pg_trigger g WHERE g.tgrelid = rel AND NOT g.tgisinternal AND g.tgparentid = 0 AND g.tgname <> 'guard_inline'
    UNION ALL
    SELECT 3, 'rule', quote_ident(r.rulename), '', pg_get_ruledef(r.oid), format('DROP RULE %I ON %s', r.rulename, it), false, false
      FROM pg_rewrite r WHERE r.ev_class = rel AND r.rulename <> '_RETURN'
    UNION ALL
    SELECT 3, 'publication', quote_ident(p.pubname), format('ALTER PUBLICATION %I ADD TABLE %s', p.pubname, it),
           concat((SELECT ' (' || string_agg(quote_ident(a.attname), ', ' ORDER BY a.attname) || ')' FROM pg_attribute a
                    WHERE a.attrelid = rel AND a.attnum = ANY (r.prattrs)), ' WHERE (' || pg_get_expr(r.prqual, rel) || ')'),
           format('ALTER PUBLICATION %I DROP TABLE %s', p.pubname, it), false, false
      FROM pg_publication_rel r JOIN pg_publication p ON p.oid = r.prpubid WHERE r.prrelid = rel
    UNION ALL
    SELECT 3, 'publication', quote_ident(p.pubname), format('ALTER PUBLICATION %I ADD TABLES IN SCHEMA ', p.pubname), quote_ident(ns.nspname),
           format('ALTER PUBLICATION %I DROP TABLES IN SCHEMA %I', p.pubname, ns.nspname), false, false
      FROM pg_publication_namespace n JOIN pg_publication p ON p.oid = n.pnpubid WHERE n.pnnspid = ns.oid AND t.relkind <> 'v'
    UNION ALL
    SELECT 3, 'comment', coalesce('of column ' || quote_ident(a.attname), 'text'), format('COMMENT ON %s IS %L', object, d.description), '',
           format('COMMENT ON %s IS NULL', object), false, false
      FROM pg_description d LEFT JOIN shared_columns a ON a.attnum = d.objsubid,
           coalesce('COLUMN ' || it || '.' || quote_ident(a.attname), CASE t.relkind WHEN 'v' THEN 'VIEW ' ELSE 'TABLE ' END || it) object
     WHERE d.classoid = 'pg_class'::regclass AND d.objoid = rel AND (d.objsubid = 0 OR a.attnum IS NOT NULL))
  SELECT f.stage, f.kind, f.name, left(encode(sha256(convert_to(statement, 'UTF8')), 'hex'), 16),
         {schema}.retarget(CASE WHEN f.kind = 'replica identity' AND t.relreplident = 'i' THEN f.head || 'USING INDEX ' || quote_ident(
             (SELECT c.relname FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
               WHERE i.indrelid IN (rel, target) AND i.indisunique AND substring(pg_get_indexdef(c.oid) FROM 'USING .*') = f.body
               ORDER BY i.indrelid = target DESC LIMIT 1)) ELSE statement END, NULL, NULL, target::text, quote_ident(target_storage)),
         {schema}.retarget(f.undo, NULL, NULL, target::text, quote_ident(target_storage)), f.original IS TRUE, f.needed
    FROM found f, concat(f.head, {schema}.retarget(f.body, rel, storage, it, chr(2))) statement WHERE f.body IS NOT NULL;
END $$;

-- Returns a list of digests that is remembered for a table, or NULL. It first stores new_digests, if they are given.
--
--   declared  the objects that the table had after Setup. The others were made by hand.
--   shared    the objects that it had in common with another version when they were last compared
--
-- The lists end the comment on the version's schema, or on the index of a view's primary key. They are therefore renamed,
-- dumped and dropped with the table, and workers cannot change them.
CREATE FUNCTION {schema}.remembered(rel regclass, storage text, list text, new_digests text[] DEFAULT NULL) RETURNS text[]
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  h     record;
  lists jsonb;
BEGIN
  SELECT 'SCHEMA ' || quote_ident(n.nspname) AS object, obj_description(n.oid, 'pg_namespace') AS comment, n.nspowner AS owner, list || ' ' || c.relname AS key
    INTO h FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = rel AND n.nspname = storage
  UNION ALL
  SELECT 'INDEX ' || i.indexrelid::regclass, obj_description(i.indexrelid, 'pg_class'), c.relowner, list
    FROM pg_class c JOIN pg_index i ON i.indrelid = c.oid AND i.indisprimary WHERE c.oid = rel AND c.relname = storage;
  lists := coalesce(substring(h.comment FROM '(?:^|\n)daybook (\{.*\})$'), '{}');
  IF new_digests IS NOT NULL AND pg_has_role(h.owner, 'USAGE') AND lists -> h.key IS DISTINCT FROM to_jsonb(new_digests) THEN
    EXECUTE format('COMMENT ON %s IS %L', h.object, concat_ws(chr(10),
      nullif(regexp_replace(h.comment, '(^|\n)daybook \{.*\}$', ''), ''), 'daybook ' || (lists || jsonb_build_object(h.key, new_digests))::text));
  END IF;
  RETURN coalesce(new_digests, CASE WHEN lists -> h.key IS NOT NULL THEN ARRAY(SELECT jsonb_array_elements_text(lists -> h.key)) END);
END $$;

-- The objects of a table that Setup may have made, if no list is remembered for it. Nothing in the catalog tells them
-- from those made by hand: a restore creates them all anew. Views and windows have no Setup of the user's.
CREATE FUNCTION {schema}.undeclared(rel regclass, storage text) RETURNS TABLE (kind text, object text, digest text, make text)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF {schema}.remembered(rel, storage, 'declared') IS NULL AND NOT EXISTS (
       SELECT FROM pg_class t JOIN pg_class c ON c.relnamespace = t.relnamespace WHERE t.oid = rel AND (c.oid = rel AND c.relname = storage OR c.relname = '_clock')) THEN
    RETURN QUERY SELECT a.kind, a.kind || ' ' || a.name, a.digest, a.make FROM {schema}.attachments(rel, storage, rel, storage) a
                  WHERE a.kind IN ('constraint', 'trigger', 'rule', 'policy');
  END IF;
END $$;

-- Records which of these objects were made by hand, such as 'trigger audit'. The others count as those of Setup.
CREATE FUNCTION {schema}.made_by_hand(rel regclass, objects text[]) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  ns      pg_namespace := (SELECT n FROM pg_namespace n JOIN pg_class c ON c.relnamespace = n.oid WHERE c.oid = rel);
  missing text;
BEGIN
  IF NOT pg_has_role(ns.nspowner, 'USAGE') THEN
    RAISE EXCEPTION 'daybook: call made_by_hand as %, which owns the schema of %', ns.nspowner::regrole, rel USING ERRCODE = 'insufficient_privilege';
  END IF;
  SELECT string_agg(o, ', ') INTO missing FROM unnest(objects) o
   WHERE o NOT IN (SELECT kind || ' ' || name FROM {schema}.attachments(rel, ns.nspname, rel, ns.nspname));
  IF missing IS NOT NULL THEN
    RAISE EXCEPTION 'daybook: % has no %: write the kind and the name, such as ''trigger audit''', rel, missing;
  END IF;
  PERFORM {schema}.remembered(rel, ns.nspname, 'declared', ARRAY(SELECT digest FROM {schema}.attachments(rel, ns.nspname, rel, ns.nspname)
    WHERE (original OR kind IN ('constraint', 'trigger', 'rule', 'policy')) AND kind || ' ' || name <> ALL (objects)));
END $$;

-- Runs a statement that makes object follow a switch. If the database refuses it, the error names the object.
CREATE FUNCTION {schema}.follow(statement text, object text, remedy text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  EXECUTE statement;
EXCEPTION WHEN lock_not_available OR transaction_rollback OR insufficient_resources OR system_error THEN
  RAISE;
WHEN OTHERS THEN
  RAISE EXCEPTION 'daybook: % (%): %', object, SQLERRM, remedy;
END $$;

-- Repeats on dst the changes that were made to src by hand, up to a stage of attachments. Setup decides about its own
-- constraints, triggers and policies, but grants and row-level security are never lost by leaving them out.
CREATE FUNCTION {schema}.inherit(src regclass, src_storage text, dst regclass, dst_storage text, upto int) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
  access       text[] := ARRAY['grant', 'schema grant', 'row security', 'policy'];
  shadow       boolean := (dst_storage = src_storage || '$next') IS TRUE;
  -- An earlier release remembered nothing. The origin of these objects is then unknown.
  src_unknown  text[] := ARRAY(SELECT digest FROM {schema}.undeclared(src, src_storage));
  dst_unknown  text[] := ARRAY(SELECT digest FROM {schema}.undeclared(dst, dst_storage));
  src_declared text[] := coalesce({schema}.remembered(src, src_storage, 'declared'),
                                  ARRAY(SELECT digest FROM {schema}.attachments(src, src_storage, src, src_storage) WHERE original) || src_unknown);
  dst_declared text[] := coalesce({schema}.remembered(dst, dst_storage, 'declared'), CASE WHEN shadow AND src_unknown = '{}' THEN src_declared END,
                                  ARRAY(SELECT digest FROM {schema}.attachments(dst, dst_storage, dst, dst_storage) WHERE original) || dst_unknown);
  shared       text[] := coalesce({schema}.remembered(dst, dst_storage, 'shared'), '{}');
  closed       boolean := false;  -- a restrictive policy is missing on dst, so readers get no grants yet
  lacking      text[];
  a            record;
BEGIN
  IF src_unknown <> '{}' THEN
    WITH s AS MATERIALIZED (SELECT * FROM {schema}.undeclared(src, src_storage)),
         d AS MATERIALIZED (SELECT kind, kind || ' ' || name AS object, digest = ANY (dst_declared) AS declared
                              FROM {schema}.attachments(dst, dst_storage, dst, dst_storage) WHERE kind IN ('constraint', 'trigger', 'rule', 'policy')),
         -- A shadow shows what the version's own Setup makes, unless that has been edited since.
         known AS (SELECT * FROM s WHERE object IN (SELECT object FROM d WHERE NOT declared)
                       OR shadow AND object NOT IN (SELECT object FROM d) AND NOT EXISTS (SELECT object FROM d WHERE declared EXCEPT SELECT object FROM s))
    SELECT ARRAY(SELECT unnest(src_declared) EXCEPT SELECT digest FROM known), array_agg(object ORDER BY object),
           bool_or(kind = 'policy' AND make LIKE '% AS RESTRICTIVE FOR %') IS TRUE
      INTO src_declared, lacking, closed FROM s
     WHERE object NOT IN (SELECT object FROM d UNION SELECT object FROM known)
       AND (kind <> 'policy' OR EXISTS (SELECT FROM d WHERE kind = 'policy' AND declared));  -- otherwise it follows, whoever made it
    IF lacking IS NOT NULL AND upto > 1 THEN
      RAISE EXCEPTION 'daybook: % lacks % of %, and an earlier release did not record whether Setup made them: %', dst, array_to_string(lacking, ', '), src,
        CASE WHEN src_storage IS NULL THEN 'create each on the new table, or drop it from the old one'
             ELSE format('run SELECT {schema}.made_by_hand(%L, %L) without those of the old Setup; the listed ones will follow', src, lacking) END;
    END IF;
  END IF;
  IF dst_unknown = '{}' THEN
    PERFORM {schema}.remembered(dst, dst_storage, 'declared', dst_declared);
  END IF;
  FOR a IN WITH s AS MATERIALIZED (SELECT * FROM {schema}.attachments(src, src_storage, dst, dst_storage))
           SELECT d.* FROM {schema}.attachments(dst, dst_storage, dst, dst_storage) d
            WHERE d.stage <= upto AND NOT d.needed AND d.digest NOT IN (SELECT digest FROM s)
              AND CASE WHEN d.kind = ANY (access) THEN d.digest = ANY (src_declared || shared)
                       ELSE d.digest = ANY (shared) AND d.digest <> ALL (dst_declared)
                         OR d.digest = ANY (src_declared) AND (d.kind, d.name) IN (SELECT kind, name FROM s) END LOOP
    PERFORM {schema}.follow(a.undo, format('%s %s on %s was changed on %s and cannot follow', a.kind, a.name, dst, src), 'drop it');
  END LOOP;

  FOR a IN WITH d AS MATERIALIZED (SELECT * FROM {schema}.attachments(dst, dst_storage, dst, dst_storage))
           SELECT s.*, (s.kind, s.name) IN (SELECT kind, name FROM d) AS present FROM {schema}.attachments(src, src_storage, dst, dst_storage) s
            WHERE s.stage <= upto AND CASE
                    WHEN s.kind = 'schema grant' THEN shadow
                    WHEN s.digest <> ALL (src_declared) THEN true
                    WHEN s.kind = 'policy' THEN NOT EXISTS (SELECT FROM d WHERE d.kind = 'policy' AND d.digest = ANY (dst_declared))
                    ELSE s.kind NOT IN ('constraint', 'trigger', 'rule', 'comment') END
            ORDER BY s.stage, s.kind = 'grant', s.kind, s.name LOOP
    IF closed AND a.kind = 'grant' AND NOT a.needed THEN
      EXECUTE a.undo;
    ELSIF NOT a.present THEN
      BEGIN
        PERFORM {schema}.follow(a.make, format('%s %s on %s cannot follow to %s', a.kind, a.name, src, dst), 'give the new table its own, or remove it from the old one');
      EXCEPTION WHEN raise_exception THEN
        IF upto = 3 OR upto = 2 AND a.kind <> 'replica identity' THEN RAISE; END IF;  -- its index is copied after stage 2
        closed := closed OR a.kind = 'policy' AND a.make LIKE '% AS RESTRICTIVE FOR %';
      END;
    END IF;
  END LOOP;

  IF upto = 3 AND NOT shadow THEN  -- a retired version that still runs would fire them a second time
    FOR a IN SELECT * FROM {schema}.attachments(src, src_storage, src, src_storage) WHERE kind IN ('trigger', 'rule') AND digest <> ALL (src_declared) LOOP
      EXECUTE a.undo;
    END LOOP;
  END IF;
  shared := ARRAY(SELECT digest FROM {schema}.attachments(src, src_storage, dst, dst_storage)
                  INTERSECT SELECT digest FROM {schema}.attachments(dst, dst_storage, dst, dst_storage)
                  UNION SELECT digest FROM {schema}.attachments(dst, dst_storage, dst, dst_storage) WHERE stage > upto AND digest = ANY (shared) ORDER BY 1);
  PERFORM {schema}.remembered(dst, dst_storage, 'shared', shared);
  IF upto = 3 THEN  -- for a rollback
    PERFORM {schema}.remembered(src, src_storage, 'declared', CASE WHEN src_unknown = '{}' THEN src_declared END),
            {schema}.remembered(src, src_storage, 'shared', shared);
  END IF;
END $$;

-- The views that read rel, with the statement that replaces each up to its query.
CREATE FUNCTION {schema}.views_on(rel regclass) RETURNS TABLE (reader regclass, replace text) LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp AS $$
  SELECT DISTINCT c.oid::regclass, format('CREATE OR REPLACE VIEW %s %s AS ', c.oid::regclass, 'WITH (' || array_to_string(c.reloptions, ',') || ')')
    FROM pg_depend d JOIN pg_rewrite r ON d.classid = 'pg_rewrite'::regclass AND r.oid = d.objid JOIN pg_class c ON c.oid = r.ev_class
   WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid = rel AND c.oid <> rel AND c.relkind = 'v' AND r.rulename = '_RETURN'
$$;

-- Raises an error that names the objects, other than views, which depend on rel and belong neither to it nor to its storage.
CREATE FUNCTION {schema}.refuse_dependents(rel regclass, storage text, problem text) RETURNS void LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  own   text[] := (pg_identify_object_as_address('pg_class'::regclass, rel, 0)).object_names;
  names text;
BEGIN
  SELECT string_agg(DISTINCT regexp_replace(pg_describe_object(d.classid, d.objid, d.objsubid), '^rule _RETURN on ', ''), ', ') INTO names
    FROM pg_depend d, pg_identify_object_as_address(d.classid, d.objid, 0) a
   WHERE d.deptype = 'n' AND (d.refclassid = 'pg_class'::regclass AND d.refobjid = rel
                           OR d.refclassid = 'pg_type'::regclass AND d.refobjid = (SELECT reltype FROM pg_class WHERE oid = rel))
     AND a.object_names[1:2] <> own AND (a.object_names[1] = storage) IS NOT TRUE
     AND NOT EXISTS (SELECT FROM pg_rewrite r JOIN pg_class c ON c.oid = r.ev_class
                      WHERE d.classid = 'pg_rewrite'::regclass AND r.oid = d.objid AND c.relkind = 'v' AND r.rulename = '_RETURN');
  IF names IS NOT NULL THEN
    RAISE EXCEPTION 'daybook: % depends on %, %: drop it, and create it again after the switch', names, rel, problem;
  END IF;
END $$;

-- Makes home.plain a view of query. Its owner, options, attachments and dependent views are preserved. It fails, naming
-- the dependent, if one does not fit the new columns. A table of that name is renamed to plain$old.
CREATE OR REPLACE FUNCTION {schema}.point_view(home text, plain text, query text) RETURNS void LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  target     text := format('%I.%I', home, plain);
  former     pg_class := (SELECT c FROM pg_class c WHERE c.oid = to_regclass(target));
  options    text := CASE former.relkind WHEN 'v' THEN 'WITH (' || array_to_string(former.reloptions, ',') || ')' END;
  readers    text[];
  statements text[];
  a          record;
BEGIN
  BEGIN
    EXECUTE format('CREATE OR REPLACE VIEW %s %s AS %s', target, options, query);
    RETURN;
  EXCEPTION WHEN invalid_table_definition OR wrong_object_type THEN
    NULL;  -- columns were removed or changed, or it is a table
  END;
  IF former.relkind = 'v' THEN
    PERFORM {schema}.refuse_dependents(former.oid, NULL, 'whose columns change');
  END IF;
  -- These definitions are read before the rename, so they name the new view.
  SELECT array_agg(v.reader::text), array_agg(v.replace || pg_get_viewdef(v.reader)) INTO readers, statements FROM {schema}.views_on(former.oid) v;
  SELECT min(r.ev_class::regclass::text) AS name INTO a FROM pg_depend d JOIN pg_rewrite r ON d.classid = r.tableoid AND r.oid = d.objid
   WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid = former.oid AND (SELECT relkind FROM pg_class WHERE oid = r.ev_class) = 'm';
  IF a.name IS NOT NULL THEN
    RAISE EXCEPTION 'daybook: materialized view % depends on %, which is replaced: drop it, and create it again after the switch', a.name, target;
  END IF;
  EXECUTE format('ALTER TABLE %s RENAME TO %I', target, plain || CASE former.relkind WHEN 'v' THEN '$tmp' ELSE '$old' END);
  EXECUTE format('CREATE VIEW %s %s AS %s', target, options, query);
  FOR a IN SELECT * FROM {schema}.attachments(target::regclass, NULL, target::regclass, NULL) WHERE NOT needed LOOP
    EXECUTE a.undo;  -- default privileges, which may have been revoked on the former view
  END LOOP;
  IF former.relkind = 'v' THEN
    EXECUTE format('ALTER VIEW %s OWNER TO %s', target, former.relowner::regrole);
  END IF;
  FOR a IN SELECT * FROM {schema}.attachments(former.oid, NULL, target::regclass, NULL) WHERE former.relkind = 'v' OR kind = 'grant' LOOP
    PERFORM {schema}.follow(a.make, format('%s %s on %s cannot follow its new columns', a.kind, a.name, target), 'change or drop it');
  END LOOP;
  FOR i IN 1 .. coalesce(cardinality(readers), 0) LOOP
    PERFORM {schema}.follow(statements[i], format('%s depends on %s and cannot follow its new columns', readers[i], target), 'change or drop it');
  END LOOP;
  IF former.relkind = 'v' THEN
    PERFORM {schema}.follow(format('DROP VIEW %s', former.oid::regclass),
      format('%s cannot be replaced, because of %s', target,
        (SELECT string_agg(DISTINCT pg_describe_object(classid, objid, 0), ', ') FROM pg_depend WHERE deptype = 'n' AND refobjid IN (former.oid, former.reltype))),
      'drop it, and create it again after the switch');
  END IF;
END $$;

-- An SQL view reads with its owner's rights, so that readers need a grant on the view only. That would bypass row-level
-- security, so the view of a table with it reads with the reader's rights instead.
GRANT SELECT ON {schema}.projection_complete TO PUBLIC;

-- Part of every SQL view. It refuses to bypass row-level security that was enabled after the view was made.
CREATE FUNCTION {schema}.require_row_security(source regclass, home text, plain text) RETURNS boolean
LANGUAGE plpgsql STABLE PARALLEL SAFE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF NOT row_security_active(source) THEN RETURN true; END IF;
  IF EXISTS (SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace, pg_options_to_table(c.reloptions) o
              WHERE n.nspname = home::name AND c.relname = plain::name
                AND CASE o.option_name WHEN 'security_invoker' THEN o.option_value::boolean END) THEN
    RETURN true;
  END IF;
  RAISE EXCEPTION 'daybook: %.% would bypass the row-level security of %: call App.Migrate or projection.Install, or set security_invoker if it was rewritten by hand',
    quote_ident(home), quote_ident(plain), source
    USING ERRCODE = 'insufficient_privilege';
END $$;

-- The SQL views of all projections, with the version and table that each reads. bypasses: it ignores row-level security.
CREATE FUNCTION {schema}.sql_views() RETURNS TABLE (consumer text, version int, reader regclass, source regclass, bypasses boolean, guarded boolean)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  SELECT k.consumer, k.version, v.oid::regclass, t.oid::regclass,
         t.relrowsecurity AND NOT EXISTS (SELECT FROM pg_options_to_table(v.reloptions) o WHERE CASE o.option_name WHEN 'security_invoker' THEN o.option_value::boolean END),
         EXISTS (SELECT FROM pg_depend d WHERE d.classid = r.tableoid AND d.objid = r.oid AND d.refclassid = 'pg_proc'::regclass
                    AND d.refobjid = '{schema}.require_row_security'::regproc)
    FROM pg_class v JOIN pg_namespace home ON home.oid = v.relnamespace
    JOIN pg_rewrite r ON r.ev_class = v.oid AND r.rulename = '_RETURN'
    CROSS JOIN LATERAL (SELECT DISTINCT d.refobjid FROM pg_depend d WHERE d.classid = r.tableoid AND d.objid = r.oid AND d.refclassid = 'pg_class'::regclass) used
    JOIN pg_class t ON t.oid = used.refobjid AND t.oid <> v.oid JOIN pg_namespace ns ON ns.oid = t.relnamespace
    JOIN {schema}.consumers k ON concat(k.consumer, '_v', k.version) = CASE t.relname WHEN v.relname THEN ns.nspname ELSE t.relname END
   WHERE v.relkind = 'v' AND home.nspname NOT IN ('pg_catalog', 'information_schema') AND k.kind IN ('projection', 'inline')
     AND home.nspname = coalesce(substring(k.fingerprint FROM ' in schema (.*)$'), 'readmodels')
     AND CASE k.fingerprint WHEN 'handlers' THEN t.relname = v.relname ELSE v.relname = k.consumer AND ns.oid = home.oid END
$$;

-- Reports whether an SQL view has the form that Daybook generates: all rows of source, and all the columns that source
-- has in common with other, unchanged.
CREATE FUNCTION {schema}.is_generated(reader regclass, source regclass, other regclass) RETURNS boolean LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp AS $$
  SELECT NOT EXISTS (SELECT FROM pg_attribute a JOIN pg_attribute b ON b.attrelid = other AND b.attname = a.attname
                      WHERE a.attrelid = source AND a.attnum > 0 AND NOT a.attisdropped
                        AND a.attname NOT IN (SELECT attname FROM pg_attribute WHERE attrelid = reader))
     AND EXISTS (
       SELECT FROM pg_class t, pg_get_viewdef(reader) query, unnest(ARRAY['', quote_ident(t.relname) || '.']) qualifier,  -- before PostgreSQL 16
              LATERAL (SELECT format(E' SELECT %s\n   FROM %s', string_agg(qualifier || quote_ident(attname), E',\n    ' ORDER BY attnum), source)
                         FROM pg_attribute WHERE attrelid = reader AND attnum > 0) h(head)
        WHERE t.oid = source AND starts_with(query, head)
          -- The rest, without literals and punctuation, has nothing but the guards.
          AND regexp_replace(replace(substr(query, length(head) + 1), '{schema}'::regnamespace || '.', ''), '''[^'']*''|::\w+|[\s\d(),;]', '', 'g')
              ~ '^(WHERE(require_completeEXISTSSELECTFROMprojection_completecWHEREc\.consumer=ANDc\.version=)?(AND)?(require_row_security)?)?$')
$$;

-- Makes a generated SQL view obey the row-level security of its table, if that has any. Its readers could read all rows
-- and columns, so their grant on the table gives them nothing new.
CREATE FUNCTION {schema}.obey_row_security(reader regclass, source regclass) RETURNS void LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v    pg_class := (SELECT c FROM pg_class c WHERE c.oid = reader);
  role oid;
BEGIN
  IF NOT (SELECT relrowsecurity FROM pg_class WHERE oid = source) OR NOT {schema}.is_generated(reader, source, source)
     OR EXISTS (SELECT FROM pg_options_to_table(v.reloptions) o WHERE CASE o.option_name WHEN 'security_invoker' THEN o.option_value::boolean END) THEN
    RETURN;
  END IF;
  EXECUTE format('ALTER VIEW %s SET (security_invoker = true)', reader);
  FOR role IN SELECT grantee FROM aclexplode(v.relacl) WHERE privilege_type = 'SELECT' LOOP
    EXECUTE format('GRANT SELECT ON %s TO %s', source, {schema}.role_name(role));
  END LOOP;
END $$;

-- Secures the existing SQL views that the caller owns. It takes no lock if there is nothing to do. It skips a busy view
-- whose table has no row-level security; the next call or switch adds its guard.
CREATE FUNCTION {schema}.secure_views() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
DECLARE
  v     record;
  query text;
BEGIN
  FOR v IN SELECT s.*, c.relname, c.relowner, n.nspname FROM {schema}.sql_views() s
             JOIN pg_class c ON c.oid = s.reader JOIN pg_namespace n ON n.oid = c.relnamespace
            WHERE (s.bypasses OR NOT s.guarded) AND pg_has_role(c.relowner, 'USAGE') AND has_schema_privilege(n.oid, 'USAGE')
              AND {schema}.is_generated(s.reader, s.source, s.source)  -- a view that was rewritten by hand stays as it is
            ORDER BY s.bypasses DESC LOOP
    FOR attempt IN 1 .. 100 LOOP
      BEGIN
        -- This locks the view against a switch. LOCK TABLE would also lock everything that the view reads.
        EXECUTE format('ALTER VIEW %s OWNER TO %s', v.reader, v.relowner::regrole);
        SELECT w.replace || rtrim(pg_get_viewdef(w.reader), ';') INTO query FROM {schema}.views_on(v.source) w WHERE w.reader = v.reader;
        EXIT WHEN NOT FOUND;
        IF query !~ 'require_row_security' AND has_schema_privilege(v.nspname, 'CREATE') THEN
          EXECUTE format('%s %s {schema}.require_row_security(%L, %L, %L)', query, CASE WHEN query ~ 'require_complete' THEN 'AND' ELSE 'WHERE' END, v.source, v.nspname, v.relname);
        END IF;
        PERFORM {schema}.obey_row_security(v.reader, v.source);
        EXIT;
      EXCEPTION WHEN lock_not_available THEN
        EXIT WHEN NOT v.bypasses;
        IF attempt = 100 THEN RAISE; END IF;
        PERFORM pg_sleep(0.2);
      WHEN insufficient_privilege THEN
        EXIT;
      END;
    END LOOP;
  END LOOP;
END $$;

-- Points the SQL view home.plain at source, a table of version ver of the projection base. Existing columns keep their
-- order, so that PostgreSQL can replace the view in place, whatever depends on it.
CREATE FUNCTION {schema}.publish_table(home text, plain text, source regclass, base text, ver int) RETURNS void LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  target text := format('%I.%I', home, plain);
  former regclass := to_regclass(target);
  g      record;
BEGIN
  -- The generated view must not show a reader the rows or columns that were left out by hand.
  SELECT t.oid::regclass AS rel, {schema}.role_name(x.grantee) AS role INTO g
    FROM pg_rewrite r JOIN pg_depend d ON d.classid = r.tableoid AND d.objid = r.oid AND d.refclassid = 'pg_class'::regclass
    JOIN pg_class t ON t.oid = d.refobjid AND t.relkind IN ('r', 'p') JOIN pg_namespace n ON n.oid = t.relnamespace,
         LATERAL (SELECT relacl FROM pg_class WHERE oid = former UNION ALL SELECT attacl FROM pg_attribute WHERE attrelid = former) l(acl), aclexplode(l.acl) x
   WHERE r.ev_class = former AND r.rulename = '_RETURN' AND (starts_with(t.relname, base || '_v') OR starts_with(n.nspname, base || '_v'))
     AND x.privilege_type = 'SELECT' AND NOT has_table_privilege(x.grantee, t.oid, 'SELECT')
     AND NOT {schema}.is_generated(former, t.oid, publish_table.source) LIMIT 1;
  IF g.rel = source THEN
    RETURN;
  ELSIF FOUND THEN
    RAISE EXCEPTION 'daybook: % differs from %, and replacing it could show % more: rename it with ALTER VIEW % RENAME TO, so that it follows as a view of your own, or drop it',
      target, g.rel, g.role, target;
  END IF;
  PERFORM {schema}.point_view(home, plain, format(
    'SELECT %1$s FROM %2$s WHERE {schema}.require_complete(%3$L, %4$s,
       EXISTS (SELECT FROM {schema}.projection_complete c WHERE c.consumer = %3$L AND c.version = %4$s))
       AND {schema}.require_row_security(%2$L, %5$L, %6$L)',
    (SELECT string_agg(quote_ident(a.attname), ', ' ORDER BY v.attnum, a.attnum)
       FROM pg_attribute a LEFT JOIN pg_attribute v ON v.attrelid = former AND v.attname = a.attname
      WHERE a.attrelid = source AND a.attnum > 0 AND NOT a.attisdropped), source, base, ver, home, plain));
  -- Default privileges must not give a new view's other columns to a role that Setup has limited to some.
  FOR g IN SELECT {schema}.role_name(x.grantee) AS role, string_agg(quote_ident(a.attname), ', ') AS columns
             FROM pg_attribute a, aclexplode(a.attacl) x
            WHERE former IS NULL AND a.attrelid = source AND NOT a.attisdropped AND x.privilege_type = 'SELECT'
              AND NOT has_table_privilege(x.grantee, source, 'SELECT') AND has_table_privilege(x.grantee, target, 'SELECT') GROUP BY x.grantee LOOP
    EXECUTE format('REVOKE SELECT ON %1$s FROM %2$s; GRANT SELECT (%3$s) ON %1$s TO %2$s', target, g.role, g.columns);
  END LOOP;
  PERFORM {schema}.obey_row_security(target::regclass, source);
END $$;

-- As in version 10, with these operations:
--
--   declare   remember the objects that Setup has made in this version; if other is ver, in the shadow
--   grants    inherit stage 1 from version other; if that is ver, into the shadow
--   indexes   inherit stage 2, and copy the indexes that were made by hand
--   swap      inherit stage 3, and exchange the schemas of a handler projection and its shadow
--   publish   inherit stage 3 if other is another version, and point the SQL views at this version
CREATE OR REPLACE FUNCTION {schema}.projection_ddl(home text, base text, ver int, tables text[], op text, other int) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' SET jit = off AS $$
DECLARE
  live        text := base || '_v' || ver;
  shadow      text := live || '$next';
  form        text := CASE WHEN tables IS NULL THEN '%1$I.%2$I' ELSE '%2$I.%3$I' END;  -- of home, storage, table
  dst_storage text := CASE other WHEN ver THEN shadow ELSE live END;
  src_storage text := base || '_v' || other;
  src_home    text := coalesce((SELECT v.home FROM {schema}.projection_versions v WHERE v.consumer = base AND v.version = other), home);
  stage       int := CASE WHEN op = 'grants' THEN 1 WHEN op = 'indexes' THEN 2 WHEN op = 'swap' OR op = 'publish' AND other NOT IN (0, ver) THEN 3 END;
  storage     text;
  t           text;
  src         regclass;
  dst         regclass;
  v           record;
BEGIN
  -- current_user may be the installer here, so this looks at the role of the session.
  IF NOT has_table_privilege(coalesce(nullif(current_setting('role'), 'none')::name, session_user), '{schema}.consumers', 'UPDATE') THEN
    RAISE EXCEPTION 'daybook: only a role that may run projections may rebuild them' USING ERRCODE = 'insufficient_privilege';
  END IF;
  FOR t, dst IN SELECT base, to_regclass(format(form, home, dst_storage)) WHERE tables IS NULL
                UNION ALL
                SELECT c.relname::text, c.oid FROM pg_class c
                 WHERE tables IS NOT NULL AND c.relnamespace = to_regnamespace(quote_ident(dst_storage)) AND c.relkind IN ('r', 'p') ORDER BY 2 LOOP
    IF op = 'declare' AND {schema}.remembered(dst, dst_storage, 'declared') IS NULL THEN
      PERFORM {schema}.remembered(dst, dst_storage, 'declared', ARRAY(SELECT digest FROM {schema}.attachments(dst, dst_storage, dst, dst_storage)));
    END IF;
    CONTINUE WHEN stage IS NULL;
    -- The predecessor is a handler projection, a view, or a table whose name the SQL view takes. The caller chooses other,
    -- and may have created such a table. A real version has the owner of dst or of the SQL view.
    SELECT s.oid, CASE WHEN p.rank < 3 THEN src_storage END INTO src, storage
      FROM (VALUES (1, src_storage, t), (2, src_home, CASE t WHEN base THEN src_storage END), (3, home, CASE WHEN t = ANY (coalesce(tables, ARRAY[base])) THEN t END)) p(rank, nspname, relname)
      JOIN pg_class s ON s.relnamespace = to_regnamespace(quote_ident(p.nspname)) AND s.relname = p.relname::name AND s.relkind IN ('r', 'p')
     WHERE EXISTS (SELECT FROM pg_class trusted WHERE trusted.oid IN (dst, to_regclass(format('%I.%I', home, t))) AND pg_has_role(s.relowner, trusted.relowner, 'USAGE'))
     ORDER BY p.rank LIMIT 1;
    CONTINUE WHEN src IS NULL OR dst IS NULL;
    PERFORM {schema}.inherit(src, storage, dst, dst_storage, stage);
    IF stage = 2 AND storage IS NOT NULL AND NOT (SELECT relispartition FROM pg_class WHERE oid = src) THEN
      PERFORM {schema}.copy_indexes(src, dst);
    ELSIF stage = 3 AND storage IS NOT NULL THEN
      -- If the SQL view were renamed after the loop has skipped it, it would stay on the old table.
      BEGIN
        EXECUTE format('LOCK TABLE %I.%I IN ACCESS SHARE MODE', src_home, t);
      EXCEPTION WHEN undefined_table OR invalid_schema_name OR insufficient_privilege OR wrong_object_type THEN NULL;
      END;
      -- Views of other schemas that name the old table follow, unless they compare both versions.
      FOR v IN SELECT w.* FROM {schema}.views_on(src) w JOIN pg_class c ON c.oid = w.reader JOIN pg_namespace n ON n.oid = c.relnamespace
                WHERE n.nspname <> storage AND (n.nspname, c.relname) <> (src_home, t) AND w.reader NOT IN (SELECT reader FROM {schema}.views_on(dst)) LOOP
        PERFORM {schema}.follow(v.replace || {schema}.retarget(pg_get_viewdef(v.reader), src, storage, dst::text, quote_ident(dst_storage)),
          format('%s depends on %s and cannot follow to %s', v.reader, src, dst), 'change or drop it');
      END LOOP;
      IF op = 'publish' THEN  -- after a swap, drop_version_schema does this
        PERFORM {schema}.refuse_dependents(src, storage, 'which the switch retires');
      END IF;
    END IF;
  END LOOP;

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
    WITH inside AS (SELECT relnamespace AS ns, relname AS name, tableoid AS class, oid FROM pg_class WHERE relkind IN ('r', 'p', 'v', 'm', 'f') AND NOT relispartition
                    UNION ALL SELECT pronamespace, proname, tableoid, oid FROM pg_proc)
    SELECT string_agg(pg_describe_object(class, oid, 0), ', ') INTO t FROM inside
     WHERE ns = to_regnamespace(quote_ident(live)) AND name NOT IN (SELECT name FROM inside WHERE ns = to_regnamespace(quote_ident(shadow)));
    IF t IS NOT NULL THEN
      RAISE EXCEPTION 'daybook: the rebuild would drop %, which Setup does not create: move it to another schema, or drop it', t;
    END IF;
    EXECUTE format('ALTER SCHEMA %1$I RENAME TO %3$I; ALTER SCHEMA %2$I RENAME TO %1$I; ALTER SCHEMA %3$I RENAME TO %2$I', live, shadow, live || '$tmp');
  ELSIF op = 'publish' THEN
    FOREACH t IN ARRAY coalesce(tables, ARRAY[base]) LOOP
      PERFORM {schema}.publish_table(home, t, format(form, home, live, t)::regclass, base, ver);
    END LOOP;
  END IF;
END $$;

-- Stated for databases whose default privileges withhold it.
GRANT EXECUTE ON FUNCTION {schema}.last_drawn, {schema}.require_history, {schema}.role_name, {schema}.retarget, {schema}.attachments,
  {schema}.remembered, {schema}.follow, {schema}.inherit, {schema}.views_on, {schema}.refuse_dependents, {schema}.require_row_security,
  {schema}.undeclared, {schema}.made_by_hand, {schema}.is_generated, {schema}.sql_views, {schema}.obey_row_security,
  {schema}.secure_views, {schema}.publish_table TO PUBLIC;

SELECT {schema}.secure_views();

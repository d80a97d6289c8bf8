-- Refuses TRUNCATE of the tables of projections. Their checkpoints would stay, so later events would meet empty rows.
--
-- Serves programs from version 33 on.

-- The argument is the projection's name. Setup, handlers and OnForget may truncate the tables of their own version, whose
-- schema is then in the setting daybook.entered. Release b12a9cb only puts that schema first in the search path, in
-- quotes that SET would leave out.
CREATE FUNCTION {schema}.refuse_truncate() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  storage text := '"' || TG_TABLE_SCHEMA || '"';
BEGIN
  IF lower(current_setting('daybook.allow_truncate', true)) IN ('on', 'true') OR current_setting('daybook.entered', true) = storage
     OR starts_with(TG_TABLE_SCHEMA, TG_ARGV[0] || '_v') AND starts_with(current_setting('search_path'), storage) THEN
    RETURN NULL;
  END IF;
  RAISE EXCEPTION 'daybook: TRUNCATE of %.% refused: the projection would continue without its earlier events: run `daybook projection rebuild %` to replace the rows; %',
    quote_ident(TG_TABLE_SCHEMA), quote_ident(TG_TABLE_NAME), TG_ARGV[0],
    'to empty the table on purpose, as in a test that also empties the log, run `SET LOCAL daybook.allow_truncate = on` in the same transaction'
    USING ERRCODE = 'DB013', HINT = 'To free the space of a retired version, run `daybook projection drop`.';
END $$;

-- Attaches refuse_truncate to rel, a table of the projection base, if the caller may. It takes no lock if rel has it.
CREATE FUNCTION {schema}.guard_table(rel regclass, base text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF has_table_privilege(rel, 'TRIGGER') AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = rel AND tgname = 'daybook_truncate') THEN
    EXECUTE format('CREATE OR REPLACE TRIGGER daybook_truncate BEFORE TRUNCATE ON %s EXECUTE FUNCTION {schema}.refuse_truncate(%L)', rel, base);
  END IF;
END $$;

-- Calls guard_table for the existing tables of all projections, and returns those that were too busy. The writers of a
-- table wait until the transaction ends, so it waits for locks only during its first 200 ms.
CREATE FUNCTION {schema}.guard_tables() RETURNS text[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' SET jit = off AS $$
DECLARE
  patient_until timestamptz := clock_timestamp() + interval '200 ms';
  busy          text[] := '{}';
  t             record;
BEGIN
  FOR t IN SELECT c.oid::regclass AS rel, v.consumer
             FROM {schema}.projection_versions v
            CROSS JOIN concat(v.consumer, '_v', abs(v.version), CASE WHEN v.version < 0 THEN '$next' END) storage
             JOIN pg_namespace n ON n.nspname = (CASE WHEN v.tables IS NULL THEN v.home ELSE storage END)::name
             JOIN pg_class c ON c.relnamespace = n.oid AND c.relkind IN ('r', 'p') AND (v.tables IS NOT NULL OR c.relname = storage::name)
             JOIN {schema}.consumers k ON k.consumer = v.consumer AND k.version = v.version
            WHERE (k.fingerprint <> 'handlers' OR cardinality(v.tables) > 0) AND has_schema_privilege(n.oid, 'USAGE')
            ORDER BY k.kind = 'inline', c.oid LOOP  -- appends wait for the tables of inline projections
    IF clock_timestamp() > patient_until THEN
      PERFORM set_config('lock_timeout', '1ms', true);
    END IF;
    BEGIN
      PERFORM {schema}.guard_table(t.rel, t.consumer);
    EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
      busy := busy || t.rel::text;
    WHEN undefined_table OR invalid_schema_name THEN NULL;  -- a shadow was dropped meanwhile
    END;
  END LOOP;
  RETURN busy;
END $$;

GRANT EXECUTE ON FUNCTION {schema}.refuse_truncate(), {schema}.guard_table(regclass, text), {schema}.guard_tables() TO PUBLIC;

-- Lists the objects that are attached to rel, with the statements that make and undo each on target.
--
--   stage     when it follows: 1 as soon as target exists, 2 when target has caught up, 3 at the switch
--   digest    of its definition; equal objects of two versions have the same
--   original  it is a primary key or a default privilege, which Daybook's own tables have from the start
--   needed    it is a privilege of the table's owner, or of a role that runs projections
CREATE OR REPLACE FUNCTION {schema}.attachments(rel regclass, storage text, target regclass, target_storage text)
 RETURNS TABLE(stage integer, kind text, name text, definition text, make text, undo text, original boolean, needed boolean)
 LANGUAGE plpgsql
 STABLE
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_generic_plan'
 SET "DateStyle" TO 'ISO, MDY'
 SET "IntervalStyle" TO 'postgres'
 SET extra_float_digits TO '1'
 SET quote_all_identifiers TO 'off'
AS $function$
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
      FROM pg_trigger g WHERE g.tgrelid = rel AND NOT g.tgisinternal AND g.tgparentid = 0 AND g.tgname NOT IN ('guard_inline', 'daybook_truncate')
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
  SELECT f.stage, f.kind, f.name, statement,
         {schema}.retarget(CASE WHEN f.kind = 'replica identity' AND t.relreplident = 'i' THEN f.head || 'USING INDEX ' || quote_ident(
             (SELECT c.relname FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
               WHERE i.indrelid IN (rel, target) AND i.indisunique AND substring(pg_get_indexdef(c.oid) FROM 'USING .*') = f.body
               ORDER BY i.indrelid = target DESC LIMIT 1)) ELSE statement END, NULL, NULL, target::text, quote_ident(target_storage)),
         {schema}.retarget(f.undo, NULL, NULL, target::text, quote_ident(target_storage)), f.original IS TRUE, f.needed
    FROM found f, concat(f.head, {schema}.retarget(f.body, rel, storage, it, chr(2))) statement WHERE f.body IS NOT NULL;
END $function$;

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
CREATE OR REPLACE FUNCTION {schema}.projection_ddl(home text, base text, ver integer, tables text[], op text, other integer)
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET lock_timeout TO '200ms'
 SET jit TO 'off'
AS $function$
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
      PERFORM {schema}.remembered(dst, dst_storage, 'declared', ARRAY(SELECT definition FROM {schema}.attachments(dst, dst_storage, dst, dst_storage)));
    END IF;
    IF op IN ('declare', 'grants') THEN  -- every new version and shadow passes one of them
      PERFORM {schema}.guard_table(dst, base);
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
END $function$;

SELECT {schema}.guard_tables();

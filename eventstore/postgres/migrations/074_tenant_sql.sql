-- Tenants: the SQL views of read models, and the tables that a handler names, show one tenant or fail.
--
-- Serves programs from version 71 on.
--
-- All functions have their caller's rights, and roles need no new grants. Install applies them to the existing tables. Until
-- then those keep the policies of earlier releases, which need has_unsafe_index, is_own_statement and may_ignore_tenant.

DROP FUNCTION {schema}.confine_reads(regclass, boolean);

-- Reports whether the statement that is being planned asks for all tenants. It is declared IMMUTABLE, so that the planner
-- reduces shows_tenant to an equality for all other statements. A plan that outlasts the setting shows no wrong row.
-- The setting daybook.reading is that of a handler or of App.SQL, and precedes what the session names.
CREATE FUNCTION {schema}.plans_all_tenants() RETURNS boolean LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE AS $$
BEGIN
  RETURN (coalesce(nullif(current_setting('daybook.reading', true), ''), current_setting('daybook.tenant', true)) = '*') IS TRUE;
END $$;

-- Reports whether a statement sees the rows of a tenant. PostgreSQL inlines it, so it has no SET clause. It names nothing in
-- this schema, because a reader of a view need not have the right to use it.
CREATE FUNCTION {schema}.shows_tenant(tenant text, plans_all boolean) RETURNS boolean LANGUAGE sql STABLE PARALLEL SAFE AS $$
  SELECT CASE WHEN plans_all THEN coalesce(nullif(current_setting('daybook.reading', true), ''), current_setting('daybook.tenant', true)) IN ('*', tenant)
              ELSE tenant = coalesce(nullif(current_setting('daybook.reading', true), ''), current_setting('daybook.tenant', true)) END
$$;

-- Fails a statement that names no tenant, or that asks for all and would get only some rows of source.
CREATE FUNCTION {schema}.require_named_tenant(source regclass, plans_all boolean, serves_all boolean) RETURNS boolean
LANGUAGE plpgsql STABLE PARALLEL SAFE AS $$
BEGIN
  IF coalesce(nullif(current_setting('daybook.reading', true), ''), current_setting('daybook.tenant', true)) NOT IN ('', '*') THEN
    RETURN true;
  ELSIF (coalesce(nullif(current_setting('daybook.reading', true), ''), current_setting('daybook.tenant', true)) = '*') IS NOT TRUE THEN
    RAISE EXCEPTION 'daybook: the statement names no tenant, and % has the rows of all: send it through App.SQL, or set daybook.tenant to a tenant, or to * for all', source
      USING ERRCODE = 'DB014';
  ELSIF NOT plans_all THEN
    RAISE EXCEPTION 'daybook: the statement asks for all tenants of %, but this connection has prepared it for one: give it a text of its own, for example with a comment', source
      USING ERRCODE = 'DB014';
  ELSIF NOT serves_all AND row_security_active(source) THEN
    RAISE EXCEPTION 'daybook: role % may not read all tenants of %: name one in daybook.tenant, or grant the role SELECT on the column state of the table tenants', quote_ident(current_user), source
      USING ERRCODE = 'insufficient_privilege';
  END IF;
  RETURN true;
END $$;

-- The condition that confines a view of rel to the named tenant, or NULL if the rows of rel belong to no tenant. Unlike a
-- policy, it applies to owners and superusers, and hides no index.
CREATE FUNCTION {schema}.tenant_condition(rel regclass) RETURNS text LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp AS $$
  SELECT format('{schema}.shows_tenant(tenant::text, {schema}.plans_all_tenants())
                 AND {schema}.require_named_tenant(%L, {schema}.plans_all_tenants(), {schema}.serves_tenants(%L))', rel, '{schema}.tenants')
    FROM pg_attribute WHERE attrelid = rel AND attname = 'tenant'
$$;

-- Reports whether a view has the condition of tenant_condition.
CREATE FUNCTION {schema}.is_confined(reader regclass) RETURNS boolean LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp AS $$
  SELECT EXISTS (SELECT FROM pg_rewrite r JOIN pg_depend d ON d.classid = r.tableoid AND d.objid = r.oid
                  WHERE r.ev_class = reader AND d.refclassid = 'pg_proc'::regclass AND d.refobjid = '{schema}.shows_tenant'::regproc)
$$;

-- Gives each table of the schema storage a confined view of the same name in the schema storage$, which precedes storage in
-- the search path of handlers. The views of Setup get a copy there, which reads those. All of them check their caller's
-- privileges on the tables, so they need no grants of their own. It takes no lock if there is nothing to do, and does nothing
-- unless the caller owns storage. It returns true if it has created the schema.
--
-- Other readers reach the views of Setup themselves, so each of those then gets the condition for the tables that it reads.
CREATE FUNCTION {schema}.confine_schema(storage text) RETURNS boolean LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
DECLARE
  ns       pg_namespace := (SELECT n FROM pg_namespace n WHERE n.nspname = storage::name);
  confined text := quote_ident(storage || '$');
  created  boolean := to_regnamespace(confined) IS NULL;
  query    text;
  t        record;
BEGIN
  IF pg_has_role(ns.nspowner, 'USAGE') IS NOT TRUE THEN RETURN false; END IF;
  IF created THEN
    EXECUTE format('CREATE SCHEMA %s AUTHORIZATION %s', confined, ns.nspowner::regrole);
  END IF;
  IF NOT has_schema_privilege('public', to_regnamespace(confined)::oid, 'USAGE') THEN
    EXECUTE format('GRANT USAGE ON SCHEMA %s TO PUBLIC', confined);
  END IF;
  FOR t IN SELECT c.oid, c.relkind, format('%s.%I', confined, c.relname) AS name
             FROM pg_class c LEFT JOIN pg_class v ON v.relnamespace = to_regnamespace(confined) AND v.relname = c.relname
            WHERE c.relnamespace = ns.oid AND c.relkind IN ('r', 'p', 'f', 'm', 'v')
              AND (v.oid IS NULL OR NOT has_table_privilege('public', v.oid, 'SELECT')
                   OR v.relnatts < (SELECT count(*) FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped))
            ORDER BY c.relkind = 'v', c.oid LOOP
    IF t.relkind = 'v' THEN
      PERFORM set_config('search_path', format('pg_catalog, %I, pg_temp', storage), true);  -- the definition then omits that schema
      query := pg_get_viewdef(t.oid);
      PERFORM set_config('search_path', format('pg_catalog, %s, %I, pg_temp', confined, storage), true);
    ELSE
      query := format('SELECT * FROM %s WHERE ', t.oid::regclass) || {schema}.tenant_condition(t.oid);
    END IF;
    PERFORM {schema}.follow(format('CREATE OR REPLACE VIEW %1$s WITH (security_invoker = true) AS %2$s; ALTER VIEW %1$s OWNER TO %3$s;
                                    GRANT SELECT, INSERT, UPDATE, DELETE ON %1$s TO PUBLIC', t.name, query, ns.nspowner::regrole),
      format('%s cannot show handlers one tenant', t.name), 'change or drop what it reads');
  END LOOP;
  PERFORM set_config('search_path', format('pg_catalog, %I, pg_temp', storage), true);
  FOR t IN SELECT w.reader, w.replace, string_agg(format('%1$I AS NOT MATERIALIZED (SELECT * FROM %2$I.%1$I WHERE %3$s)',
                    c.relname, storage, {schema}.tenant_condition(c.oid)), ', ') AS tables
             FROM pg_class c, {schema}.views_on(c.oid) w JOIN pg_class v ON v.oid = w.reader AND v.relnamespace = ns.oid
            WHERE c.relnamespace = ns.oid AND c.relkind IN ('r', 'p', 'f', 'm') AND NOT {schema}.is_confined(w.reader)
            GROUP BY w.reader, w.replace LOOP
    PERFORM {schema}.follow(format('%s WITH %s SELECT * FROM (%s) own', t.replace, t.tables, rtrim(pg_get_viewdef(t.reader), ';')),
      format('%I.%s cannot show one tenant', storage, t.reader), 'change or drop it');
  END LOOP;
  RETURN created;
END $$;
GRANT EXECUTE ON FUNCTION {schema}.plans_all_tenants, {schema}.shows_tenant, {schema}.require_named_tenant, {schema}.tenant_condition,
  {schema}.is_confined, {schema}.confine_schema TO PUBLIC;

-- Limits the roles that do not serve all tenants to the rows of the tenant in the setting daybook.tenant. That policy is
-- restrictive, so no other policy can widen it. PostgreSQL also needs a permissive one: daybook_rows, which gives way to the
-- application's own. If the caller owns rel, it also confines the SQL view, and removes the policies that did so before
-- release 1.0. It takes no lock if there is nothing to do.
CREATE OR REPLACE FUNCTION {schema}.restrict_to_tenant(rel regclass) RETURNS void LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
DECLARE
  t      pg_class := (SELECT c FROM pg_class c WHERE c.oid = rel);
  exempt text := format('{schema}.serves_tenants(%L)', '{schema}.tenants');
  -- After a transaction that has set it, the setting is '' instead of NULL.
  named  text := $p$nullif(current_setting('daybook.tenant', true), '')$p$;
  v      record;
BEGIN
  IF NOT EXISTS (SELECT FROM pg_policy WHERE polrelid = rel AND polname = 'daybook_tenant') THEN
    EXECUTE format('CREATE POLICY daybook_tenant ON %s AS RESTRICTIVE USING (%s OR tenant::text = %s)', rel, exempt, named);
    IF NOT t.relrowsecurity THEN
      EXECUTE format('CREATE POLICY daybook_rows ON %1$s USING (%2$s OR NOT {schema}.has_own_policy(%1$L));
                      ALTER TABLE %1$s ENABLE ROW LEVEL SECURITY', rel, exempt);
    END IF;
  END IF;
  IF NOT pg_has_role(t.relowner, 'USAGE') THEN RETURN; END IF;
  IF EXISTS (SELECT FROM {schema}.views_on(rel) w WHERE NOT {schema}.is_confined(w.reader)) THEN
    FOR v IN SELECT s.*, w.replace, n.nspname, c.relname
               FROM {schema}.sql_views() s JOIN {schema}.views_on(rel) w USING (reader)
               JOIN pg_class c ON c.oid = s.reader JOIN pg_namespace n ON n.oid = c.relnamespace
              WHERE s.source = rel AND NOT {schema}.is_confined(s.reader) AND pg_has_role(c.relowner, 'USAGE') LOOP
      IF {schema}.is_generated(v.reader, rel, rel) THEN
        PERFORM {schema}.publish_table(v.nspname, v.relname, rel, v.consumer, v.version);
      ELSIF {schema}.tenant_condition(v.reader) IS NOT NULL THEN  -- it was rewritten by hand, and keeps its query
        EXECUTE format('%s SELECT * FROM (%s) own WHERE %s', v.replace, rtrim(pg_get_viewdef(v.reader), ';'), {schema}.tenant_condition(rel));
      END IF;
    END LOOP;
  END IF;
  FOR v IN SELECT polname FROM pg_policy WHERE polrelid = rel AND polname IN ('daybook_named', 'daybook_handlers', 'daybook_owner') LOOP
    EXECUTE format('DROP POLICY %I ON %s', v.polname, rel);
    IF v.polname = 'daybook_owner' THEN  -- it records that the application has not forced the policies itself
      EXECUTE format('ALTER TABLE %s NO FORCE ROW LEVEL SECURITY', rel);
    END IF;
  END LOOP;
END $$;

-- Points the SQL view home.plain at source, a table of version ver of the projection base. Existing columns keep their
-- order, so that PostgreSQL can replace the view in place, whatever depends on it.
CREATE OR REPLACE FUNCTION {schema}.publish_table(home text, plain text, source regclass, base text, ver integer)
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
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
       AND {schema}.require_row_security(%2$L, %5$L, %6$L) %7$s',
    (SELECT string_agg(quote_ident(a.attname), ', ' ORDER BY v.attnum, a.attnum)
       FROM pg_attribute a LEFT JOIN pg_attribute v ON v.attrelid = former AND v.attname = a.attname
      WHERE a.attrelid = source AND a.attnum > 0 AND NOT a.attisdropped), source, base, ver, home, plain,
    (SELECT 'AND ' || {schema}.tenant_condition(source) FROM pg_policy WHERE polrelid = source AND polname = 'daybook_tenant')));
  -- Default privileges must not give a new view's other columns to a role that Setup has limited to some.
  FOR g IN SELECT {schema}.role_name(x.grantee) AS role, string_agg(quote_ident(a.attname), ', ') AS columns
             FROM pg_attribute a, aclexplode(a.attacl) x
            WHERE former IS NULL AND a.attrelid = source AND NOT a.attisdropped AND x.privilege_type = 'SELECT'
              AND NOT has_table_privilege(x.grantee, source, 'SELECT') AND has_table_privilege(x.grantee, target, 'SELECT') GROUP BY x.grantee LOOP
    EXECUTE format('REVOKE SELECT ON %1$s FROM %2$s; GRANT SELECT (%3$s) ON %1$s TO %2$s', target, g.role, g.columns);
  END LOOP;
  PERFORM {schema}.obey_row_security(target::regclass, source);
END $function$;

-- Reports whether an SQL view has the form that Daybook generates: all rows of source, and all the columns that source
-- has in common with other, unchanged.
CREATE OR REPLACE FUNCTION {schema}.is_generated(reader regclass, source regclass, other regclass)
 RETURNS boolean
 LANGUAGE sql
 STABLE
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET quote_all_identifiers TO 'off'
AS $function$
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
              ~ '^(WHERE(require_completeEXISTSSELECTFROMprojection_completecWHEREc\.consumer=ANDc\.version=)?(AND)?(require_row_security)?'
                '(ANDshows_tenant[\w"$.]*tenantplans_all_tenantsANDrequire_named_tenantplans_all_tenantsserves_tenants)?)?$')
$function$;

-- Drops the schema of a handler projection's build and that of confine_schema, unless that would also drop an object of
-- another schema.
CREATE OR REPLACE FUNCTION {schema}.drop_version_schema(storage text)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
DECLARE
  ns        oid := to_regnamespace(quote_ident(storage));
  dependent text;
BEGIN
  IF right(storage, 1) <> '$' AND to_regnamespace(quote_ident(storage || '$')) IS NOT NULL THEN
    PERFORM {schema}.drop_version_schema(storage || '$');
  END IF;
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
END $function$;

-- All DDL that a rebuild needs, for version ver of the projection base. tables is NULL for a view. op is one of:
--
--   shadow    create the shadow table of a view
--   grants    copy the grants of version other; if that is ver, to the shadow
--   indexes   the same for indexes that were made by hand
--   swap      exchange the schemas of a handler projection and its shadow
--   publish   point the SQL views at this version
--   discard   drop the shadow
--   unindex   drop the declared indexes of a view's empty table, if it is building; if other is ver, those of the shadow
--   reindex   create them again; so do indexes and publish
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
  filled      boolean;
  vacant      text := CASE WHEN op IN ('shadow', 'discard') THEN shadow END;  -- a table whose stand-ins are obsolete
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
      vacant := dst_storage;  -- it is new
    END IF;
    IF op IN ('declare', 'grants') THEN  -- every new version and shadow passes one of them
      PERFORM {schema}.guard_table(dst, base);
    END IF;
    IF op = 'unindex' AND tables IS NULL THEN
      EXECUTE format('SELECT EXISTS (SELECT FROM %s)', dst) INTO filled;
      -- The pending events of a deferred trigger would prevent CREATE INDEX.
      CONTINUE WHEN filled OR EXISTS (SELECT FROM pg_trigger WHERE tgrelid = dst AND tgdeferrable) OR NOT EXISTS (
        SELECT FROM {schema}.projection_versions p WHERE p.consumer = base AND p.version = CASE other WHEN ver THEN -ver ELSE ver END AND p.role = 'building');
      -- A composite type stands in for each index. It takes the name, so the Install of any release does not create the index
      -- beside the load. Its attribute is named after the table, and its comment has the definition. Workers cannot change it,
      -- and pg_dump neither locks it nor reads it outside its snapshot.
      FOR v IN SELECT c.oid::regclass::text AS name, c.relowner::regrole AS owner, substring(pg_get_indexdef(c.oid) FROM ' USING .*') AS definition
                 FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
                WHERE i.indrelid = dst AND i.indisvalid AND NOT (i.indisunique OR i.indisexclusion OR i.indisclustered) AND c.reltablespace = 0
                  AND obj_description(c.oid, 'pg_class') = 'daybook' LOOP
        EXECUTE format('DROP INDEX %1$s; CREATE TYPE %1$s AS (%3$I regclass); ALTER TYPE %1$s OWNER TO %2$s; COMMENT ON TYPE %1$s IS %4$L',
                       v.name, v.owner, dst_storage, 'daybook' || v.definition);
      END LOOP;
      -- A dump takes its snapshot before it locks the table, and could not read an index that was dropped in between.
      IF FOUND AND EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'pg_dump') THEN
        RAISE EXCEPTION 'daybook: pg_dump is running' USING ERRCODE = 'lock_not_available';
      END IF;
    ELSIF op IN ('reindex', 'indexes', 'publish') AND tables IS NULL THEN
      -- A definition runs with the installer's rights, so it counts only if it comes from an owner of the table.
      FOR v IN SELECT 'TYPE' AS kind, s.oid::regclass::text AS name, s.relname,
                      CASE WHEN pg_has_role(s.relowner, c.relowner, 'USAGE') THEN substring(obj_description(s.reltype, 'pg_type') FROM '^daybook( USING .*)') END AS definition
                 FROM pg_class c JOIN pg_class s ON s.relnamespace = c.relnamespace AND s.relkind = 'c' AND s.relnatts = 1
                 JOIN pg_attribute a ON a.attrelid = s.oid AND a.attname = c.relname AND a.atttypid = 'regclass'::regtype
                WHERE c.oid = dst
               UNION ALL  -- in schema version 69, the stand-ins were sequences of the table
               SELECT 'SEQUENCE', s.oid::regclass::text, s.relname, definition
                 FROM pg_depend d JOIN pg_class s ON s.oid = d.objid AND s.relkind = 'S', substring(obj_description(s.oid, 'pg_class') FROM '^daybook( USING .*)') definition
                WHERE (d.classid, d.refclassid, d.refobjid) = ('pg_class'::regclass, 'pg_class'::regclass, dst) AND definition IS NOT NULL LOOP
        IF v.definition IS NOT NULL THEN
          EXECUTE format('DROP %6$s %1$s; CREATE INDEX %2$I ON %3$s%4$s; COMMENT ON INDEX %1$s IS %5$L', v.name, v.relname, dst, v.definition, 'daybook', v.kind);
        ELSIF op <> 'reindex' THEN
          RAISE EXCEPTION 'daybook: the definition of the index % is lost, as after a restore without comments: call projection.Install or App.Migrate with the role that owns the tables', v.name;
        END IF;
      END LOOP;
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
                WHERE n.nspname NOT IN (storage, storage || '$') AND (n.nspname, c.relname) <> (src_home, t) AND w.reader NOT IN (SELECT reader FROM {schema}.views_on(dst)) LOOP
        PERFORM {schema}.follow(v.replace || {schema}.retarget(pg_get_viewdef(v.reader), src, storage, dst::text, quote_ident(dst_storage)),
          format('%s depends on %s and cannot follow to %s', v.reader, src, dst), 'change or drop it');
      END LOOP;
      IF op = 'publish' THEN  -- after a swap, drop_version_schema does this
        PERFORM {schema}.refuse_dependents(src, storage, 'which the switch retires');
      END IF;
    END IF;
  END LOOP;

  -- DROP TABLE leaves the stand-ins behind.
  IF vacant IS NOT NULL AND tables IS NULL THEN
    FOR t IN SELECT s.oid::regclass::text FROM pg_class s JOIN pg_attribute a ON a.attrelid = s.oid AND a.attname = vacant::name AND a.atttypid = 'regclass'::regtype
              WHERE s.relnamespace = to_regnamespace(quote_ident(home)) AND s.relkind = 'c' AND s.relnatts = 1 LOOP
      EXECUTE 'DROP TYPE ' || t;
    END LOOP;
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
    WITH inside AS (SELECT relnamespace AS ns, relname AS name, tableoid AS class, oid FROM pg_class WHERE relkind IN ('r', 'p', 'v', 'm', 'f') AND NOT relispartition
                    UNION ALL SELECT pronamespace, proname, tableoid, oid FROM pg_proc)
    SELECT string_agg(pg_describe_object(class, oid, 0), ', ') INTO t FROM inside
     WHERE ns = to_regnamespace(quote_ident(live)) AND name NOT IN (SELECT name FROM inside WHERE ns = to_regnamespace(quote_ident(shadow)));
    IF t IS NOT NULL THEN
      RAISE EXCEPTION 'daybook: the rebuild would drop %, which Setup does not create: move it to another schema, or drop it', t;
    END IF;
    EXECUTE format('ALTER SCHEMA %1$I RENAME TO %3$I; ALTER SCHEMA %2$I RENAME TO %1$I; ALTER SCHEMA %3$I RENAME TO %2$I', live, shadow, live || '$tmp');
    -- The schemas of confine_schema follow those that they read.
    FOR v IN SELECT * FROM unnest(ARRAY[live, shadow, live || '$tmp'], ARRAY[live || '$tmp', live, shadow]) s(name, next) LOOP
      CONTINUE WHEN to_regnamespace(quote_ident(v.name || '$')) IS NULL;
      EXECUTE format('ALTER SCHEMA %I RENAME TO %I', v.name || '$', v.next || '$');
    END LOOP;
  ELSIF op = 'publish' THEN
    FOREACH t IN ARRAY coalesce(tables, ARRAY[base]) LOOP
      PERFORM {schema}.publish_table(home, t, format(form, home, live, t)::regclass, base, ver);
    END LOOP;
  END IF;
END $function$;

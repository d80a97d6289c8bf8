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

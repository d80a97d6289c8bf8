-- The objects on a read model's table are recognized after a dump and restore, and on another version of PostgreSQL.
--
-- Serves programs from version 33 on.
--
-- PostgreSQL may print one expression in several ways, so a digest of the text does not identify it. The lists of
-- remembered now hold definitions. If two definitions of one object differ, the current server parses and prints both
-- again, and only those results are compared. The digests that version 17 stored are still read.
--
-- A definition is the statement that makes an object, with chr(1) for the table and chr(2) for its storage.
-- All functions have their caller's rights, and roles need no new grants.

-- As in version 17, but with the definition in place of its digest. A switch that is running the functions of version 17
-- when this migration commits would compare digests with definitions. It now fails on the missing column, and is retried.
DROP FUNCTION {schema}.attachments(regclass, text, regclass, text);
CREATE FUNCTION {schema}.attachments(rel regclass, storage text, target regclass, target_storage text)
RETURNS TABLE (stage int, kind text, name text, definition text, make text, undo text, original boolean, needed boolean)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan
SET DateStyle = 'ISO, MDY' SET IntervalStyle = postgres SET extra_float_digits = 1 SET quote_all_identifiers = off AS $$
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
  SELECT f.stage, f.kind, f.name, statement,
         {schema}.retarget(CASE WHEN f.kind = 'replica identity' AND t.relreplident = 'i' THEN f.head || 'USING INDEX ' || quote_ident(
             (SELECT c.relname FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
               WHERE i.indrelid IN (rel, target) AND i.indisunique AND substring(pg_get_indexdef(c.oid) FROM 'USING .*') = f.body
               ORDER BY i.indrelid = target DESC LIMIT 1)) ELSE statement END, NULL, NULL, target::text, quote_ident(target_storage)),
         {schema}.retarget(f.undo, NULL, NULL, target::text, quote_ident(target_storage)), f.original IS TRUE, f.needed
    FROM found f, concat(f.head, {schema}.retarget(f.body, rel, storage, it, chr(2))) statement WHERE f.body IS NOT NULL;
END $$;

-- The start of a definition, which has the object's kind and name and no expression.
CREATE FUNCTION {schema}.heading(definition text) RETURNS text LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT replace(coalesce(substring(definition FROM '^CREATE (?:CONSTRAINT )?\w+ \S+'), split_part(definition, '(', 1)), '"', '')
$$;

-- Returns a definition as this server prints it after parsing it. It makes the object on an empty copy of rel, and rolls
-- that back. A definition without expressions, or one that no longer fits the table, is returned unchanged.
--
-- The owners of rel and of its storage can write any definition. It therefore runs only if they have the rights of the
-- caller, or those of the owner of the table trusted.
CREATE FUNCTION {schema}.reprint(rel regclass, storage text, definition text, trusted regclass, rounds int DEFAULT 3) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off
SET DateStyle = 'ISO, MDY' SET IntervalStyle = postgres SET extra_float_digits = 1 SET quote_all_identifiers = off AS $$
DECLARE
  t            pg_class := (SELECT c FROM pg_class c WHERE c.oid = rel);
  spare        text := 'daybook$' || pg_backend_pid();
  copy_storage text := CASE t.relname WHEN storage THEN spare ELSE storage END;
  copy         text := format('%s.%I', t.relnamespace::regnamespace, spare);
  add          text := 'ALTER TABLE ' || chr(1) || ' ADD ';
  checked      text[] := regexp_match(definition, '^(' || add || '(?:CONSTRAINT (?:(?:"[^"]*")+|\S+) )?)((?:CHECK|EXCLUDE) .*)$');
  filtered     text[] := regexp_match(definition, '^(ALTER PUBLICATION [^\x01]*\x01 (?:\([^()]*\) )?WHERE )(.*)$');
  indexed      text := substring(definition FROM '^CREATE (?:UNIQUE )?INDEX ON \x01');
  statement    text := coalesce(add || checked[2], add || 'CHECK ' || filtered[2], substring(definition FROM '^CREATE .*'));
  printed      text;
BEGIN
  IF statement IS NULL OR rounds = 0 OR EXISTS (
       SELECT FROM pg_namespace n, pg_class c, unnest(ARRAY[t.relowner, CASE n.nspname WHEN storage THEN n.nspowner END]) author
        WHERE n.oid = t.relnamespace AND c.oid = trusted AND NOT pg_has_role(author, c.relowner, 'USAGE') AND NOT pg_has_role(author, current_user, 'USAGE')) THEN
    RETURN definition;
  END IF;
  BEGIN
    -- A subquery refers to the row by the table's name, which the copy can keep only in another schema.
    IF t.relname IS DISTINCT FROM storage AND has_database_privilege(current_database(), 'CREATE') THEN
      EXECUTE format('CREATE SCHEMA %I', spare);
      copy := format('%I.%I', spare, t.relname);
    END IF;
    EXECUTE format('CREATE TABLE %s (LIKE %s)', copy, rel);
    EXECUTE {schema}.retarget(statement, NULL, NULL, copy, quote_ident(copy_storage));
    SELECT CASE WHEN filtered IS NULL THEN checked[1] || body ELSE filtered[1] || substr(body, length('CHECK ') + 1) END INTO printed
      FROM pg_constraint k, {schema}.retarget(pg_get_constraintdef(k.oid), k.conrelid, copy_storage, chr(1), chr(2)) body
     WHERE k.conrelid = copy::regclass AND k.contype IN ('c', 'x')
    UNION ALL
    SELECT d FROM {schema}.index_definitions(copy::regclass) i(d) WHERE indexed IS NOT NULL
    UNION ALL
    SELECT a.definition FROM {schema}.attachments(copy::regclass, copy_storage, copy::regclass, copy_storage) a WHERE a.kind IN ('policy', 'trigger', 'rule');
    RAISE EXCEPTION 'roll back';
  EXCEPTION WHEN lock_not_available OR transaction_rollback OR insufficient_resources OR system_error THEN
    RAISE;
  WHEN OTHERS THEN
    NULL;
  END;
  RETURN CASE WHEN printed <> definition THEN {schema}.reprint(rel, storage, printed, trusted, rounds - 1) ELSE definition END;
END $$;

-- The digests that version 17 may have stored for a definition: of this text, or of the text before a restore. A restore
-- moves the cast of a varchar list into the list, and merges a leading BETWEEN with the conditions after it.
CREATE FUNCTION {schema}.former_digests(definition text) RETURNS SETOF text LANGUAGE plpgsql IMMUTABLE
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  element text := '\(((?:''(?:[^'']|'''')*''|NULL)::character varying)\)::text';
  operand text := '(?:[^()]|\((?:[^()]|\((?:[^()]|\([^()]*\))*\))*\))*';
  uncast  text := definition;
  list    text;
BEGIN
  FOR list IN SELECT m[1] FROM regexp_matches(definition, format('(ARRAY\[%1$s(?:, %1$s)*\])', element), 'g') m LOOP
    uncast := replace(uncast, list, '(' || regexp_replace(list, element, '\1', 'g') || ')::text[]');
  END LOOP;
  RETURN QUERY
  SELECT DISTINCT left(encode(sha256(convert_to(spelling, 'UTF8')), 'hex'), 16)
    FROM unnest(ARRAY[definition, uncast]) d,
         regexp_replace(d, format('\((\(%1$s >= %1$s\) AND \(%1$s <= %1$s\)) AND ', operand), '((\1) AND ', 'g') inside,
         regexp_replace(inside, format('\((\(%1$s < %1$s\) OR \(%1$s > %1$s\)) OR ', operand), '((\1) OR ', 'g') outside,
         unnest(ARRAY[d, inside, outside]) spelling;
END $$;

CREATE FUNCTION {schema}.is_digest(entry text) RETURNS boolean LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT entry ~ '^[0-9a-f]{16}$'
$$;

-- Maps the definitions of two tables' objects, and the entries of their lists, to one spelling per meaning.
CREATE FUNCTION {schema}.spellings(src regclass, src_storage text, dst regclass, dst_storage text) RETURNS jsonb
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  WITH entries AS MATERIALIZED (
    SELECT DISTINCT ON (e.entry) e.entry, t.rel, t.storage
      FROM (VALUES (1, src, src_storage), (2, dst, dst_storage)) t(nth, rel, storage), LATERAL (
             SELECT definition FROM {schema}.attachments(t.rel, t.storage, t.rel, t.storage)
             UNION ALL SELECT unnest({schema}.remembered(t.rel, t.storage, 'declared') || {schema}.remembered(t.rel, t.storage, 'shared'))) e(entry)
     ORDER BY e.entry, t.nth),
  reprinted AS MATERIALIZED (
    SELECT entry, CASE WHEN namesakes > 1 THEN {schema}.reprint(rel, storage, entry, src) ELSE entry END AS printed
      FROM (SELECT *, count(*) OVER (PARTITION BY {schema}.heading(entry)) AS namesakes FROM entries WHERE NOT {schema}.is_digest(entry)) e),
  -- A new version of PostgreSQL quotes the names that have become keywords.
  chosen AS MATERIALIZED (
    SELECT entry, min(printed COLLATE "C") OVER (PARTITION BY regexp_replace(printed, '"([a-z_]+)"', '\1', 'g')) AS spelling FROM reprinted)
  SELECT jsonb_object_agg(entry, spelling) FROM (
    SELECT entry, spelling FROM chosen
    UNION ALL
    SELECT {schema}.former_digests(entry), spelling FROM chosen WHERE EXISTS (SELECT FROM entries WHERE {schema}.is_digest(entry))) pairs
$$;

-- Maps the digests that version 17 may have stored for a table's objects to their definitions. It parses nothing.
CREATE FUNCTION {schema}.digest_spellings(rel regclass, storage text) RETURNS jsonb LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT jsonb_object_agg(former, a.definition) FROM {schema}.attachments(rel, storage, rel, storage) a, {schema}.former_digests(a.definition) former
$$;

-- Returns a list of remembered in those spellings, or NULL. A digest stays if it matches no object.
CREATE FUNCTION {schema}.recalled(rel regclass, storage text, list text, spellings jsonb) RETURNS text[]
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
  SELECT ARRAY(SELECT coalesce(spellings ->> entry, entry) FROM unnest(entries) entry)
    FROM {schema}.remembered(rel, storage, list) entries WHERE entries IS NOT NULL
$$;

-- Returns attachments in those spellings.
CREATE FUNCTION {schema}.compared(rel regclass, storage text, target regclass, target_storage text, spellings jsonb)
RETURNS TABLE (stage int, kind text, name text, definition text, make text, undo text, original boolean, needed boolean)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT a.stage, a.kind, a.name, coalesce(spellings ->> a.definition, a.definition), a.make, a.undo, a.original, a.needed
    FROM {schema}.attachments(rel, storage, target, target_storage) a
$$;

-- The objects of a table that Setup may or may not have made. That is all of them if no list is remembered. If the list
-- has a digest that matches nothing, it is those that PostgreSQL may have printed in a way that former_digests does not
-- know. Views and windows have no Setup of the user's.
DROP FUNCTION {schema}.undeclared(regclass, text);
CREATE FUNCTION {schema}.undeclared(rel regclass, storage text, spellings jsonb) RETURNS TABLE (kind text, object text, definition text, make text)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  declared text[] := {schema}.recalled(rel, storage, 'declared', spellings);
  unstable text := '^CREATE RULE|\mSELECT\M|ARRAY\[\(| AND .* AND | OR .* OR |AT TIME ZONE|"[a-z_]+"|''::(date|time|interval|bytea|money|real|double)';
BEGIN
  IF (declared IS NULL OR EXISTS (SELECT FROM unnest(declared) entry WHERE {schema}.is_digest(entry))) AND NOT EXISTS (
       SELECT FROM pg_class t JOIN pg_class c ON c.relnamespace = t.relnamespace WHERE t.oid = rel AND (c.oid = rel AND c.relname = storage OR c.relname = '_clock')) THEN
    RETURN QUERY SELECT a.kind, a.kind || ' ' || a.name, a.definition, a.make FROM {schema}.compared(rel, storage, rel, storage, spellings) a
                  WHERE a.kind IN ('constraint', 'trigger', 'rule', 'policy') AND (declared IS NULL OR a.definition ~ unstable
                    AND {schema}.heading(a.definition) NOT IN (SELECT {schema}.heading(entry) FROM unnest(declared) entry));
  END IF;
END $$;

-- As before. If only some objects are of unknown origin, the others keep theirs.
CREATE OR REPLACE FUNCTION {schema}.made_by_hand(rel regclass, objects text[]) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  ns        pg_namespace := (SELECT n FROM pg_namespace n JOIN pg_class c ON c.relnamespace = n.oid WHERE c.oid = rel);
  missing   text;
  spellings jsonb;
  declared  text[];
  unknown   text[];
BEGIN
  IF NOT pg_has_role(ns.nspowner, 'USAGE') THEN
    RAISE EXCEPTION 'daybook: call made_by_hand as %, which owns the schema of %', ns.nspowner::regrole, rel USING ERRCODE = 'insufficient_privilege';
  END IF;
  SELECT string_agg(o, ', ') INTO missing FROM unnest(objects) o
   WHERE o NOT IN (SELECT kind || ' ' || name FROM {schema}.attachments(rel, ns.nspname, rel, ns.nspname));
  IF missing IS NOT NULL THEN
    RAISE EXCEPTION 'daybook: % has no %: write the kind and the name, such as ''trigger audit''', rel, missing;
  END IF;
  spellings := {schema}.digest_spellings(rel, ns.nspname);
  declared := {schema}.recalled(rel, ns.nspname, 'declared', spellings);
  unknown := ARRAY(SELECT definition FROM {schema}.undeclared(rel, ns.nspname, spellings));
  IF declared IS NULL OR unknown = '{}' THEN
    declared := ARRAY(SELECT definition FROM {schema}.attachments(rel, ns.nspname, rel, ns.nspname)
                       WHERE (original OR kind IN ('constraint', 'trigger', 'rule', 'policy')) AND kind || ' ' || name <> ALL (objects));
  ELSE
    declared := ARRAY(SELECT entry FROM unnest(declared || unknown) entry WHERE NOT {schema}.is_digest(entry) AND {schema}.heading(entry) NOT IN (
                        SELECT {schema}.heading(definition) FROM {schema}.attachments(rel, ns.nspname, rel, ns.nspname) WHERE kind || ' ' || name = ANY (objects)));
  END IF;
  PERFORM {schema}.remembered(rel, ns.nspname, 'declared', declared);
END $$;

-- As in version 17, but it compares definitions.
CREATE OR REPLACE FUNCTION {schema}.inherit(src regclass, src_storage text, dst regclass, dst_storage text, upto int) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
  access       text[] := ARRAY['grant', 'schema grant', 'row security', 'policy'];
  shadow       boolean := (dst_storage = src_storage || '$next') IS TRUE;
  spellings    jsonb := {schema}.spellings(src, src_storage, dst, dst_storage);
  src_unknown  text[] := ARRAY(SELECT definition FROM {schema}.undeclared(src, src_storage, spellings));
  dst_unknown  text[] := ARRAY(SELECT definition FROM {schema}.undeclared(dst, dst_storage, spellings));
  src_declared text[] := coalesce({schema}.recalled(src, src_storage, 'declared', spellings),
                                  ARRAY(SELECT definition FROM {schema}.compared(src, src_storage, src, src_storage, spellings) WHERE original)) || src_unknown;
  dst_declared text[] := coalesce({schema}.recalled(dst, dst_storage, 'declared', spellings), CASE WHEN shadow AND src_unknown = '{}' THEN src_declared END,
                                  ARRAY(SELECT definition FROM {schema}.compared(dst, dst_storage, dst, dst_storage, spellings) WHERE original));
  shared       text[] := coalesce({schema}.recalled(dst, dst_storage, 'shared', spellings), '{}');
  closed       boolean := false;  -- a restrictive policy is missing on dst, so readers get no grants yet
  lacking      text[];
  a            record;
BEGIN
  IF NOT shadow OR src_unknown <> '{}' THEN  -- otherwise src tells what the shadow's Setup makes
    dst_declared := dst_declared || dst_unknown;
  END IF;
  IF src_unknown <> '{}' THEN
    WITH s AS MATERIALIZED (SELECT * FROM {schema}.undeclared(src, src_storage, spellings)),
         d AS MATERIALIZED (SELECT kind, kind || ' ' || name AS object, definition = ANY (dst_declared) AS declared
                              FROM {schema}.compared(dst, dst_storage, dst, dst_storage, spellings) WHERE kind IN ('constraint', 'trigger', 'rule', 'policy')),
         -- A shadow shows what the version's own Setup makes, unless that has been edited since.
         known AS (SELECT * FROM s WHERE object IN (SELECT object FROM d WHERE NOT declared)
                       OR shadow AND object NOT IN (SELECT object FROM d) AND NOT EXISTS (
                            SELECT object FROM d WHERE declared
                            EXCEPT SELECT kind || ' ' || name FROM {schema}.attachments(src, src_storage, src, src_storage)))
    SELECT ARRAY(SELECT unnest(src_declared) EXCEPT SELECT definition FROM known), array_agg(object ORDER BY object),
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
  FOR a IN WITH s AS MATERIALIZED (SELECT * FROM {schema}.compared(src, src_storage, dst, dst_storage, spellings))
           SELECT d.* FROM {schema}.compared(dst, dst_storage, dst, dst_storage, spellings) d
            WHERE d.stage <= upto AND NOT d.needed AND d.definition NOT IN (SELECT definition FROM s)
              AND CASE WHEN d.kind = ANY (access) THEN d.definition = ANY (src_declared || shared)
                       ELSE d.definition = ANY (shared) AND d.definition <> ALL (dst_declared)
                         OR d.definition = ANY (src_declared) AND (d.kind, d.name) IN (SELECT kind, name FROM s) END LOOP
    PERFORM {schema}.follow(a.undo, format('%s %s on %s was changed on %s and cannot follow', a.kind, a.name, dst, src), 'drop it');
  END LOOP;

  FOR a IN WITH d AS MATERIALIZED (SELECT * FROM {schema}.compared(dst, dst_storage, dst, dst_storage, spellings))
           SELECT s.*, (s.kind, s.name) IN (SELECT kind, name FROM d) OR s.definition IN (SELECT definition FROM d) AS present
             FROM {schema}.compared(src, src_storage, dst, dst_storage, spellings) s
            WHERE s.stage <= upto AND CASE
                    WHEN s.kind = 'schema grant' THEN shadow
                    WHEN s.definition <> ALL (src_declared) THEN true
                    WHEN s.kind = 'policy' THEN NOT EXISTS (SELECT FROM d WHERE d.kind = 'policy' AND d.definition = ANY (dst_declared))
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
    FOR a IN SELECT * FROM {schema}.compared(src, src_storage, src, src_storage, spellings) WHERE kind IN ('trigger', 'rule') AND definition <> ALL (src_declared) LOOP
      EXECUTE a.undo;
    END LOOP;
  END IF;
  spellings := {schema}.spellings(src, src_storage, dst, dst_storage);  -- a copy may be printed differently from its original
  shared := {schema}.recalled(dst, dst_storage, 'shared', spellings);
  shared := ARRAY(SELECT definition FROM {schema}.compared(src, src_storage, dst, dst_storage, spellings)
                  INTERSECT SELECT definition FROM {schema}.compared(dst, dst_storage, dst, dst_storage, spellings)
                  UNION SELECT definition FROM {schema}.compared(dst, dst_storage, dst, dst_storage, spellings) WHERE stage > upto AND definition = ANY (shared) ORDER BY 1);
  PERFORM {schema}.remembered(dst, dst_storage, 'shared', shared);
  IF upto = 3 THEN  -- for a rollback
    PERFORM {schema}.remembered(src, src_storage, 'declared', CASE WHEN src_unknown = '{}' THEN src_declared END),
            {schema}.remembered(src, src_storage, 'shared', shared);
  END IF;
END $$;

-- The definitions of a table's indexes. by_hand: neither Setup nor Daybook made it.
CREATE FUNCTION {schema}.index_definitions(rel regclass) RETURNS TABLE (definition text, by_hand boolean)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT concat('CREATE ', CASE WHEN indisunique THEN 'UNIQUE ' END, 'INDEX ON ', chr(1), substring(pg_get_indexdef(indexrelid) FROM ' USING .*')),
         NOT indisprimary AND obj_description(indexrelid, 'pg_class') IS DISTINCT FROM 'daybook'
    FROM pg_index WHERE indrelid = rel AND indisvalid
$$;

-- As in version 10, but an index counts as present however it is printed.
CREATE OR REPLACE FUNCTION {schema}.copy_indexes(src regclass, dst regclass) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  lacking text;
BEGIN
  FOR lacking IN SELECT definition FROM {schema}.index_definitions(src) WHERE by_hand
                 EXCEPT SELECT definition FROM {schema}.index_definitions(dst) LOOP
    CONTINUE WHEN {schema}.reprint(dst, NULL, lacking, src) IN (SELECT {schema}.reprint(dst, NULL, definition, src) FROM {schema}.index_definitions(dst));
    BEGIN
      EXECUTE replace(lacking, chr(1), dst::text);
    EXCEPTION WHEN undefined_column OR undefined_function OR undefined_object OR datatype_mismatch THEN
      RAISE WARNING 'daybook: the index% does not fit % and was not copied', split_part(lacking, chr(1), 2), dst;
    END;
  END LOOP;
END $$;

-- As in version 17, but declare remembers definitions.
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
      PERFORM {schema}.remembered(dst, dst_storage, 'declared', ARRAY(SELECT definition FROM {schema}.attachments(dst, dst_storage, dst, dst_storage)));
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

-- Replaces the digests in the lists of the caller's tables by definitions, before a restore can change the objects' text.
CREATE FUNCTION {schema}.replace_digests() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
  t record;
BEGIN
  FOR t IN SELECT c.oid::regclass AS rel, storage, list
             FROM {schema}.projection_versions v, concat(v.consumer, '_v', abs(v.version), CASE WHEN v.version < 0 THEN '$next' END) storage,
                  pg_namespace n JOIN pg_class c ON c.relnamespace = n.oid, unnest(ARRAY['declared', 'shared']) list
            WHERE n.nspname = (CASE WHEN v.tables IS NULL THEN v.home ELSE storage END)::name AND (v.tables IS NOT NULL OR c.relname = storage::name)
              AND c.relkind IN ('r', 'p') AND pg_has_role(c.relowner, 'USAGE') AND has_schema_privilege(n.oid, 'USAGE') LOOP
    CONTINUE WHEN NOT EXISTS (SELECT FROM unnest({schema}.remembered(t.rel, t.storage, t.list)) entry WHERE {schema}.is_digest(entry));
    PERFORM {schema}.remembered(t.rel, t.storage, t.list, {schema}.recalled(t.rel, t.storage, t.list, {schema}.digest_spellings(t.rel, t.storage)));
  END LOOP;
END $$;

-- It reads the printed query of an SQL view.
ALTER FUNCTION {schema}.is_generated SET quote_all_identifiers = off;

-- Stated for databases whose default privileges withhold it.
GRANT EXECUTE ON FUNCTION {schema}.attachments, {schema}.heading, {schema}.reprint, {schema}.former_digests, {schema}.is_digest,
  {schema}.spellings, {schema}.digest_spellings, {schema}.recalled, {schema}.compared, {schema}.undeclared,
  {schema}.index_definitions, {schema}.replace_digests TO PUBLIC;

SELECT {schema}.replace_digests();

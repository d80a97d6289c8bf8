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
      FROM pg_trigger g WHERE g.tgrelid = rel AND NOT g.tgisinternal AND g.tgparentid = 0
       AND g.tgname NOT IN ('daybook_truncate', 'daybook_tenant', 'daybook_tenant_new', 'daybook_tenant_all')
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

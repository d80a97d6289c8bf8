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

-- Grants on dst the privileges that roles have on src and on the columns that both share.
CREATE OR REPLACE FUNCTION {schema}.copy_grants(src regclass, dst regclass)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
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
END $function$;

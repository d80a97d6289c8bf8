-- A query that names a table partition is not subject to the parent's grants and policies, so a new one must not allow more.
CREATE OR REPLACE FUNCTION {schema}.restrict_range()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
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
END $function$;

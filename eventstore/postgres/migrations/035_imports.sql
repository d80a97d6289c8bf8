-- Records which events an import has stored, because only those may change a closed window.
--
-- Serves programs from version 33 on.

-- Each row is a run of consecutive positions. Runs do not overlap.
CREATE TABLE {schema}.imports (
  first_position bigint NOT NULL,
  last_position  bigint PRIMARY KEY
);

DO $$
DECLARE
  g record;
BEGIN
  FOR g IN SELECT CASE x.grantee WHEN 0 THEN 'PUBLIC' ELSE x.grantee::regrole::text END AS role, x.privilege_type AS privilege
             FROM pg_class c, aclexplode(c.relacl) x WHERE c.oid = '{schema}.events'::regclass AND x.privilege_type IN ('SELECT', 'INSERT') LOOP
    EXECUTE format('GRANT %s ON {schema}.imports TO %s', g.privilege, g.role);
  END LOOP;
END $$;

-- Personal fields are encrypted with a key per subject. Destroying the key erases them.
--
-- Serves programs from version 4 on.

CREATE TABLE {schema}.keyring (
  one      boolean PRIMARY KEY DEFAULT true CHECK (one),
  id       uuid,                       -- named by encrypted payloads; NULL until the keys are first opened
  root     bytea,                      -- the Tink keyset that wraps the subjects' keys, wrapped by the KMS
  erasures bigint NOT NULL DEFAULT 0,  -- the number of forgotten subjects
  CHECK ((id IS NULL) = (root IS NULL))
);
INSERT INTO {schema}.keyring DEFAULT VALUES;

-- Rows are never deleted, so a forgotten subject cannot get a new key.
CREATE TABLE {schema}.subject_keys (
  subject text COLLATE "C" PRIMARY KEY,
  wrapped bytea,                       -- a Tink keyset, wrapped by keyring.root; NULL once forgotten
  erasure bigint,                      -- keyring.erasures after the subject was forgotten
  CHECK ((wrapped IS NULL) <> (erasure IS NULL))
);
CREATE INDEX subject_keys_erasure ON {schema}.subject_keys (erasure) WHERE erasure IS NOT NULL;
-- ANALYZE would copy keys to pg_statistic, where they would outlive an erasure.
ALTER TABLE {schema}.subject_keys ALTER wrapped SET STATISTICS 0;

-- Existing roles need no new grants. Those that may read or append events get the matching rights on the keys.
DO $$
DECLARE
  g record;
BEGIN
  FOR g IN SELECT x.privilege_type, CASE x.grantee WHEN 0 THEN 'PUBLIC' ELSE x.grantee::regrole::text END AS role
             FROM pg_class c, aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) x
            WHERE c.oid = '{schema}.events'::regclass AND x.privilege_type IN ('SELECT', 'INSERT') LOOP
    EXECUTE format('GRANT %s ON {schema}.keyring, {schema}.subject_keys TO %s',
      CASE g.privilege_type WHEN 'SELECT' THEN 'SELECT' ELSE 'INSERT, UPDATE' END, g.role);
  END LOOP;
END $$;

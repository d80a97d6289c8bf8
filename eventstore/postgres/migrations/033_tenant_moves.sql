-- Tenants: moves between shards, and the adoption of a store without tenants.
--
-- Serves programs from version 4 on.

-- The latest move of a tenant out of this store. A store without tenants has one row, for the tenant ''.
CREATE TABLE {schema}.tenant_moves (
  tenant     text COLLATE "C" PRIMARY KEY,
  owner      uuid NOT NULL,                  -- the call that may continue the move
  resumes_as text NOT NULL DEFAULT 'active', -- the tenant's state before and after the move
  -- An adopted store has no row in tenants, so these columns take its place.
  adopted_as text  NOT NULL DEFAULT '',
  state      text  NOT NULL DEFAULT 'active',
  secret     bytea
);

-- The IDs of a tenant's streams are in these ranges, which exclude hi. The tenant '' has all streams except tombstones.
-- The query reads one index entry per category. "." follows "-", and "0" follows "/".
CREATE FUNCTION {schema}.tenant_ranges(tenant text) RETURNS TABLE (lo text, hi text) LANGUAGE sql STABLE ROWS 10 AS $$
  WITH RECURSIVE c(name) AS (
    SELECT split_part(min(stream_id), '-', 1) FROM {schema}.streams
    UNION ALL
    SELECT (SELECT split_part(min(s.stream_id), '-', 1) FROM {schema}.streams s WHERE s.stream_id >= c.name || '.') FROM c WHERE c.name IS NOT NULL)
  SELECT name || CASE tenant WHEN '' THEN '-' ELSE '-' || tenant || '/' END, name || CASE tenant WHEN '' THEN '.' ELSE '-' || tenant || '0' END
    FROM c WHERE name <> 'daybook_deletion' $$;

-- The trigger function that makes an adopted store read-only. Its argument is the tenant that the store becomes.
CREATE FUNCTION {schema}.refuse_adopted() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  RAISE EXCEPTION 'daybook: this store is read-only, because another store adopts it as tenant %: write there', quote_literal(TG_ARGV[0])
    USING ERRCODE = 'DB012', CONSTRAINT = TG_ARGV[0], DETAIL = 'left';
END $$;
GRANT EXECUTE ON FUNCTION {schema}.tenant_ranges(text) TO PUBLIC;

DO $$
DECLARE
  g record;
BEGIN
  FOR g IN SELECT CASE x.grantee WHEN 0 THEN 'PUBLIC' ELSE x.grantee::regrole::text END AS role
             FROM pg_class c, aclexplode(c.relacl) x WHERE c.oid = '{schema}.events'::regclass AND x.privilege_type = 'INSERT' LOOP
    EXECUTE format('GRANT SELECT, INSERT, UPDATE ON {schema}.tenant_moves TO %s', g.role);
  END LOOP;
END $$;

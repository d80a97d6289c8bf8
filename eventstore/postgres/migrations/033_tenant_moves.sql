-- Tenants: moves between shards, and the adoption of a store without tenants.
--
-- Serves programs from version 4 on.

-- The directory numbers the calls that move a tenant.
ALTER TABLE {schema}.placements ADD COLUMN mover bigint NOT NULL DEFAULT 0;

-- The latest move of a tenant into or out of this store. A store without tenants has one row, for the tenant ''.
CREATE TABLE {schema}.tenant_moves (
  tenant      text COLLATE "C" PRIMARY KEY,
  mover       bigint NOT NULL DEFAULT 0,        -- the call that may continue the move
  copied      bigint NOT NULL DEFAULT 0,        -- the last call that completed a copy; both stores must agree on it
  resumes_as  text   NOT NULL DEFAULT 'active', -- the tenant's state before and after the move
  store_state text   NOT NULL DEFAULT 'active'  -- the state of the tenant '', which has no row in tenants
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

-- Like import_tenant_sagas, for all rows that move with a tenant. A stream that has events must already have them.
CREATE FUNCTION {schema}.import_tenant_rows(tenant text, items jsonb) RETURNS void LANGUAGE sql AS $$
  WITH i AS MATERIALIZED (SELECT e ->> 'table' AS name, e -> 'row' AS data FROM jsonb_array_elements($2) e),
  erased AS (
    INSERT INTO {schema}.erasures SELECT x.* FROM i, jsonb_populate_record(NULL::{schema}.erasures, i.data) x WHERE i.name = 'erasures' ON CONFLICT DO NOTHING),
  finished AS (
    INSERT INTO {schema}.operations SELECT x.* FROM i, jsonb_populate_record(NULL::{schema}.operations, i.data) x WHERE i.name = 'operations' ON CONFLICT DO NOTHING),
  answers AS (
    INSERT INTO {schema}.outcomes
    SELECT x.* FROM i, {schema}.outcome_turn t, jsonb_populate_record(NULL::{schema}.outcomes, i.data || jsonb_build_object('part', t.turn % 2)) x
     WHERE i.name = 'outcomes' ON CONFLICT DO NOTHING)
  INSERT INTO {schema}.streams (stream_id, version, partition, partition_key, closed, truncated_before)
  SELECT x.stream_id, x.version, {schema}.partition_of(coalesce(nullif(x.partition_key, ''), x.stream_id), s.partitions), x.partition_key, x.closed, x.truncated_before
    FROM i, {schema}.store s, jsonb_populate_record(NULL::{schema}.streams, i.data) x WHERE i.name = 'streams'
      ON CONFLICT (stream_id) DO UPDATE SET closed = excluded.closed, truncated_before = excluded.truncated_before;
  SELECT {schema}.import_tenant_sagas($1, $2) $$;

CREATE FUNCTION {schema}.refuse_adopted() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  RAISE EXCEPTION 'daybook: this store is read-only, because another store has adopted it as a tenant: write there' USING ERRCODE = 'DB012', DETAIL = 'left';
END $$;

-- Changes the state of a store without tenants, which is read-only while it is leaving and once it has left. The caller
-- must own the tables. A new trigger waits for the table's writers.
CREATE FUNCTION {schema}.set_store_state(state text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  frozen CONSTANT boolean := (SELECT m.store_state IN ('leaving', 'left') FROM {schema}.tenant_moves m WHERE m.tenant = '');
  name text;
BEGIN
  UPDATE {schema}.tenant_moves m SET store_state = state WHERE m.tenant = '';
  IF frozen = (state IN ('leaving', 'left')) THEN RETURN; END IF;
  FOREACH name IN ARRAY '{events,outbox,outcomes,erasures,schedule_firings}'::text[] LOOP
    EXECUTE format(CASE WHEN frozen THEN 'DROP TRIGGER refuse_adopted ON {schema}.%I'
                   ELSE 'CREATE TRIGGER refuse_adopted BEFORE INSERT ON {schema}.%I FOR EACH ROW EXECUTE FUNCTION {schema}.refuse_adopted()' END, name);
  END LOOP;
END $$;
GRANT EXECUTE ON FUNCTION {schema}.tenant_ranges, {schema}.tenant_saga_work, {schema}.tenant_command_work, {schema}.export_tenant_sagas,
  {schema}.import_tenant_sagas, {schema}.import_tenant_rows TO PUBLIC;

DO $$
DECLARE
  g record;
BEGIN
  FOR g IN SELECT CASE x.grantee WHEN 0 THEN 'PUBLIC' ELSE x.grantee::regrole::text END AS role, x.privilege_type AS privilege
             FROM pg_class c, aclexplode(c.relacl) x WHERE c.oid = '{schema}.events'::regclass AND x.privilege_type IN ('SELECT', 'INSERT') LOOP
    EXECUTE format('GRANT %s ON {schema}.tenant_moves TO %s', CASE g.privilege WHEN 'INSERT' THEN 'INSERT, UPDATE' ELSE 'SELECT' END, g.role);
  END LOOP;
END $$;

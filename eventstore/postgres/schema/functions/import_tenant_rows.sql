-- Like import_tenant_sagas, for all rows that move with a tenant. A stream that has events must already have them.
CREATE OR REPLACE FUNCTION {schema}.import_tenant_rows(tenant text, items jsonb)
 RETURNS void
 LANGUAGE sql
AS $function$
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
  SELECT {schema}.import_tenant_sagas($1, $2) $function$;

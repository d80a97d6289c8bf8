-- Adds one range of positions to events and outbox. LIKE, CHECK and ATTACH take SHARE UPDATE EXCLUSIVE on the parents
-- and nothing stronger on anything in use, so it runs beside appends. Statement triggers of a parent do not fire for an
-- insert made directly into a range, so each range has its own.
CREATE OR REPLACE PROCEDURE {schema}.add_range(IN lo bigint, IN hi bigint)
 LANGUAGE plpgsql
AS $procedure$
DECLARE
  e text := format('events_%s', lo);
  o text := format('outbox_%s', lo);
BEGIN
  EXECUTE format('CREATE TABLE {schema}.%I (LIKE {schema}.events INCLUDING DEFAULTS INCLUDING CONSTRAINTS INCLUDING STORAGE)
    WITH (autovacuum_vacuum_insert_scale_factor = 0.05, autovacuum_analyze_scale_factor = 0.05)', e);
  EXECUTE format('ALTER TABLE {schema}.%I ADD PRIMARY KEY (position), ADD CONSTRAINT range CHECK (position >= %s AND position < %s)', e, lo, hi);
  EXECUTE format('CREATE UNIQUE INDEX %I ON {schema}.%I (stream_id, version)', e || '_stream_version', e);
  EXECUTE format('CREATE TRIGGER register BEFORE INSERT ON {schema}.%I FOR EACH STATEMENT EXECUTE FUNCTION {schema}.register_position()', e);
  EXECUTE format('CREATE TRIGGER refuse_change BEFORE UPDATE OR DELETE OR TRUNCATE ON {schema}.%I FOR EACH STATEMENT EXECUTE FUNCTION {schema}.refuse_change()', e);
  EXECUTE format('CREATE TABLE {schema}.%I (LIKE {schema}.outbox INCLUDING DEFAULTS INCLUDING CONSTRAINTS INCLUDING STORAGE)
    WITH (autovacuum_vacuum_insert_scale_factor = 0.05, autovacuum_analyze_scale_factor = 0.05)', o);
  IF hi - lo > 10000000 THEN
    -- It is truncated late, so vacuum must free its cleaned rows and their index entries, however long the backlog is.
    EXECUTE format('ALTER TABLE {schema}.%I SET (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 10000, vacuum_index_cleanup = on)', o);
  END IF;
  EXECUTE format('ALTER TABLE {schema}.%I ADD PRIMARY KEY (first_position, topic), ADD CONSTRAINT range CHECK (first_position >= %s AND first_position < %s)', o, lo, hi);
  EXECUTE format('CREATE INDEX ON {schema}.%I (partition, first_position)', o);
  EXECUTE format('CREATE TRIGGER register BEFORE INSERT ON {schema}.%I FOR EACH STATEMENT EXECUTE FUNCTION {schema}.register_position()', o);
  EXECUTE format('ALTER TABLE {schema}.events ATTACH PARTITION {schema}.%I FOR VALUES FROM (%s) TO (%s)', e, lo, hi);
  EXECUTE format('ALTER TABLE {schema}.outbox ATTACH PARTITION {schema}.%I FOR VALUES FROM (%s) TO (%s)', o, lo, hi);
  EXECUTE format('ALTER TABLE {schema}.%I DROP CONSTRAINT range', e);
  EXECUTE format('ALTER TABLE {schema}.%I DROP CONSTRAINT range', o);
  INSERT INTO {schema}.ranges (first_position, next_position) VALUES (lo, hi);
END $procedure$;

-- On the new server, makes an empty copy of the store's schema follow the ranges of the old one. Only ranges beyond the
-- copied ones are added, so that a missing table partition stays missing.
CREATE OR REPLACE FUNCTION {schema}.prepare_subscriber()
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
DECLARE
  newest bigint := (SELECT max(substring(c.relname FROM '^events_(\d+)$')::bigint)
                      FROM pg_partition_tree('{schema}.events') p JOIN pg_class c ON c.oid = p.relid);
BEGIN
  IF EXISTS (SELECT FROM {schema}.store) THEN
    RAISE EXCEPTION 'daybook: prepare_subscriber found a store with data: call it on the new server, after pg_dump --schema-only';
  END IF;
  EXECUTE format('CREATE OR REPLACE TRIGGER follow_added BEFORE INSERT ON {schema}.ranges FOR EACH ROW
                    WHEN (NEW.first_position > %s AND pg_trigger_depth() = 0) EXECUTE FUNCTION {schema}.follow_range()', newest);
  CREATE OR REPLACE TRIGGER follow_restricted AFTER INSERT ON {schema}.ranges FOR EACH ROW
    WHEN (pg_trigger_depth() > 0) EXECUTE FUNCTION {schema}.restrict_range();
  CREATE OR REPLACE TRIGGER follow_emptied AFTER INSERT OR UPDATE ON {schema}.ranges FOR EACH ROW
    WHEN (NEW.outbox_emptied) EXECUTE FUNCTION {schema}.follow_range();
  ALTER TABLE {schema}.ranges ENABLE REPLICA TRIGGER follow_added, ENABLE REPLICA TRIGGER follow_restricted, ENABLE REPLICA TRIGGER follow_emptied;
END $function$;

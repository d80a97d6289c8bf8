-- On the old server, creates a publication of the store.
--
-- events and outbox are published as whole tables, so that the subscription covers their future table partitions. The
-- parts of outcomes are published one by one, because only then is their TRUNCATE replicated.
CREATE OR REPLACE FUNCTION {schema}.publish_store(publication name)
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
DECLARE
  logs    regclass[] := ARRAY['{schema}.events', '{schema}.outbox'];
  home    regnamespace := '{schema}';
  tables  text;
  keyless text;
  astray  text;
BEGIN
  SELECT string_agg(c.oid::regclass::text, ', ') INTO astray FROM unnest(logs) log, pg_partition_tree(log) p JOIN pg_class c ON c.oid = p.relid
   WHERE c.relnamespace <> home;
  IF astray IS NOT NULL THEN
    RAISE EXCEPTION 'daybook: a dump of the schema % would lack the table partition %: move it back with ALTER TABLE SET SCHEMA', home, astray;
  END IF;
  SELECT string_agg(c.oid::regclass::text, ', '),
         string_agg(c.oid::regclass::text, ', ') FILTER (WHERE c.relreplident <> 'f' AND NOT EXISTS (
           SELECT FROM pg_index i WHERE i.indrelid = c.oid AND (i.indisreplident OR i.indisprimary AND c.relreplident = 'd')))
    INTO tables, keyless FROM pg_class c
   WHERE c.relnamespace = home AND c.relname <> 'migrations'
     AND (c.oid = ANY (logs) OR c.relkind = 'r' AND (pg_partition_root(c.oid) = ANY (logs)) IS NOT TRUE);
  IF keyless IS NOT NULL THEN
    RAISE EXCEPTION 'daybook: publishing % would make its updates fail: give it a primary key, or move it to another schema', keyless;
  END IF;
  EXECUTE format('CREATE PUBLICATION %I FOR TABLE %s WITH (publish_via_partition_root = true)', publication, tables);
  EXECUTE format('CREATE OR REPLACE TRIGGER refuse_migration BEFORE INSERT ON {schema}.migrations FOR EACH ROW
                    EXECUTE FUNCTION {schema}.refuse_migration(%L)', publication);
END $function$;

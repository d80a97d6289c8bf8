-- Functions for moving a store to another server by logical replication. docs/operations/postgresql.md has the steps.
--
-- Serves programs from version 33 on.
--
-- They need the rights of the tables' owner, and change nothing until a move begins.

-- Replication would carry neither the functions nor the tables of a migration. The argument is the publication.
CREATE FUNCTION {schema}.refuse_migration() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF EXISTS (SELECT FROM pg_publication WHERE pubname = TG_ARGV[0]) THEN
    RAISE EXCEPTION 'daybook: the store is being moved by logical replication: finish the move, or run DROP PUBLICATION %, and then migrate',
      quote_ident(TG_ARGV[0]) USING ERRCODE = 'object_in_use';
  END IF;
  RETURN NEW;
END $$;

-- On the old server, creates a publication of the store.
--
-- events and outbox are published as whole tables, so that the subscription covers their future table partitions. The
-- parts of outcomes are published one by one, because only then is their TRUNCATE replicated.
CREATE FUNCTION {schema}.publish_store(publication name) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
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
END $$;

-- Repeats on a subscriber what the publisher has done to a range: it adds the table partitions, or empties that of outbox.
CREATE FUNCTION {schema}.follow_range() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF TG_WHEN = 'BEFORE' THEN
    CALL {schema}.add_range(NEW.first_position, NEW.next_position);
    DELETE FROM {schema}.ranges r WHERE r.first_position = NEW.first_position;  -- the publisher's row takes its place
  ELSIF to_regclass('{schema}.outbox_' || NEW.first_position) IS NOT NULL THEN
    EXECUTE format('TRUNCATE {schema}.%I', 'outbox_' || NEW.first_position);
  END IF;
  RETURN NEW;
END $$;

-- On the new server, makes an empty copy of the store's schema follow the ranges of the old one. Only ranges beyond the
-- copied ones are added, so that a missing table partition stays missing.
CREATE FUNCTION {schema}.prepare_subscriber() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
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
END $$;

-- On the new server, undoes prepare_subscriber after the last change has arrived. It fails if a table is still being copied.
CREATE FUNCTION {schema}.finish_subscriber() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  copying text := (SELECT string_agg(c.oid::regclass::text, ', ') FROM pg_subscription_rel s JOIN pg_class c ON c.oid = s.srrelid
                    WHERE c.relnamespace = '{schema}'::regnamespace AND s.srsubstate <> 'r');
BEGIN
  IF copying IS NOT NULL THEN
    RAISE EXCEPTION 'daybook: the subscription is still copying %: wait for it, and look for errors in the log of the new server', copying;
  END IF;
  DROP TRIGGER follow_added ON {schema}.ranges;
  DROP TRIGGER follow_restricted ON {schema}.ranges;
  DROP TRIGGER follow_emptied ON {schema}.ranges;
  DROP TRIGGER IF EXISTS refuse_migration ON {schema}.migrations;
  PERFORM {schema}.guard_tags('{}');  -- a tag may have been enforced since the schema was copied
END $$;

REVOKE EXECUTE ON FUNCTION {schema}.publish_store, {schema}.follow_range, {schema}.prepare_subscriber, {schema}.finish_subscriber FROM PUBLIC;

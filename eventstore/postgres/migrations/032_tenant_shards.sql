-- Tenants: shards.
--
-- Serves programs from version 4 on.

-- Has one row if the store is a shard. All shards of a cluster name the same directory.
CREATE TABLE {schema}.shard (
  singleton boolean PRIMARY KEY DEFAULT true CHECK (singleton),
  name      text NOT NULL,
  id        uuid NOT NULL DEFAULT gen_random_uuid(),
  cluster   uuid NOT NULL, -- the id of the directory shard
  directory text NOT NULL  -- its name
);

-- The directory. Only one shard has rows in these two tables.
CREATE TABLE {schema}.shard_members (
  name text PRIMARY KEY,
  id   uuid NOT NULL
);
CREATE TABLE {schema}.placements (
  tenant text COLLATE "C" PRIMARY KEY,
  shard  text NOT NULL REFERENCES {schema}.shard_members,
  target text REFERENCES {schema}.shard_members -- set during a move
);

-- A shard accepts a new tenant only from a transaction that has checked the directory.
CREATE FUNCTION {schema}.check_placed() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  IF EXISTS (SELECT FROM {schema}.shard) AND current_setting('daybook.placed', true) IS DISTINCT FROM NEW.name THEN
    RAISE EXCEPTION 'daybook: this store is shard %, and another shard may have tenant %: add it with Shards.Add, or give `daybook tenant add` all shards',
      (SELECT quote_literal(s.name) FROM {schema}.shard s), quote_literal(NEW.name);
  END IF;
  RETURN NULL;
END $$;
CREATE TRIGGER check_placed AFTER INSERT ON {schema}.tenants FOR EACH ROW EXECUTE FUNCTION {schema}.check_placed();

DO $$
DECLARE
  g record;
BEGIN
  FOR g IN SELECT CASE x.grantee WHEN 0 THEN 'PUBLIC' ELSE x.grantee::regrole::text END AS role, x.privilege_type AS privilege
             FROM pg_class c, aclexplode(c.relacl) x WHERE c.oid = '{schema}.events'::regclass AND x.privilege_type IN ('SELECT', 'INSERT') LOOP
    EXECUTE format(CASE g.privilege WHEN 'INSERT' THEN 'GRANT INSERT, UPDATE ON {schema}.placements TO %s'
                   ELSE 'GRANT SELECT ON {schema}.shard, {schema}.shard_members, {schema}.placements TO %s' END, g.role);
  END LOOP;
END $$;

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

-- Removes the messages that inboxes have stored for tenants which other shards have deleted, and reports whether this
-- shard has an inbox. It ignores the shard's own tenants.
CREATE FUNCTION {schema}.purge_inboxes(deleted text[]) RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  gone text;
BEGIN
  FOR gone IN
    (SELECT {schema}.tenant_of(l.sequence) FROM {schema}.letters l UNION SELECT {schema}.tenant_of(h.sequence) FROM {schema}.held h
      UNION SELECT {schema}.tenant_of(v.key) FROM {schema}.inbox_versions v)
    INTERSECT SELECT d FROM unnest(deleted) d, {schema}.shard WHERE d <> ''
    EXCEPT SELECT t.name FROM {schema}.tenants t WHERE t.state <> 'left' ORDER BY 1
  LOOP
    PERFORM {schema}.purge_tenant_letters(gone, '{}');
  END LOOP;
  RETURN EXISTS (SELECT FROM {schema}.consumers c WHERE c.kind = 'inbox');
END $$;
REVOKE EXECUTE ON FUNCTION {schema}.purge_inboxes(text[]) FROM PUBLIC;

DO $$
DECLARE
  g record;
BEGIN
  FOR g IN SELECT CASE x.grantee WHEN 0 THEN 'PUBLIC' ELSE x.grantee::regrole::text END AS role, x.privilege_type AS privilege
             FROM pg_class c, aclexplode(c.relacl) x WHERE c.oid = '{schema}.events'::regclass AND x.privilege_type IN ('SELECT', 'INSERT') LOOP
    EXECUTE format(CASE g.privilege WHEN 'INSERT' THEN 'GRANT INSERT, UPDATE ON {schema}.placements TO %1$s; GRANT EXECUTE ON FUNCTION {schema}.purge_inboxes(text[]) TO %1$s'
                   ELSE 'GRANT SELECT ON {schema}.shard, {schema}.shard_members, {schema}.placements TO %s' END, g.role);
  END LOOP;
END $$;

-- Tenants. A tenant's streams are named "category-tenant/id", and its events have the flag 1 << 24.
--
-- Serves programs from version 4 on.
--
-- enable_tenants raises that number to 27, because older programs would mix the tenants.

-- tenant_changes gets a new value whenever a tenant stops being active. Processes compare it to keep their caches valid.
ALTER TABLE {schema}.store ADD COLUMN tenants boolean NOT NULL DEFAULT false,
  ADD COLUMN tenant_changes uuid NOT NULL DEFAULT '00000000-0000-0000-0000-000000000000';

-- A row stays after its tenant was deleted or has moved.
CREATE TABLE {schema}.tenants (
  name   text COLLATE "C" PRIMARY KEY CHECK (name ~ '^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$'),
  state  text  NOT NULL CHECK (state IN ('active', 'suspended', 'draining', 'leaving', 'arriving', 'left', 'deleting', 'deleted')),
  since  timestamptz NOT NULL DEFAULT clock_timestamp(),
  actor  text  NOT NULL DEFAULT '',
  reason text  NOT NULL DEFAULT '',
  secret bytea NOT NULL -- the key for hashing the tenant's requests
);
CREATE INDEX tenants_inactive ON {schema}.tenants (name) WHERE state <> 'active';

CREATE FUNCTION {schema}.note_tenant_change() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  UPDATE {schema}.store SET tenant_changes = gen_random_uuid();
  RETURN NULL;
END $$;
CREATE TRIGGER note_tenant_change AFTER UPDATE OR DELETE ON {schema}.tenants FOR EACH ROW
  WHEN (OLD.state = 'active') EXECUTE FUNCTION {schema}.note_tenant_change();

-- The tenant in a stream ID or partition key of a store with tenants, or ''.
CREATE FUNCTION {schema}.tenant_of(key text) RETURNS text LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT left(substr(key, strpos(key, '-') + 1), greatest(strpos(substr(key, strpos(key, '-') + 1), '/') - 1, 0)) $$;

-- The error carries the tenant as its constraint and the state as its detail.
CREATE FUNCTION {schema}.refuse_tenant(tenant text, state text) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
  RAISE EXCEPTION 'daybook: %', CASE WHEN tenant = '' THEN 'this store has tenants, but none is given: set Config.Tenants, and use daybook.WithTenant'
                                     ELSE format('tenant %L is %s: see `daybook tenant list`', tenant, coalesce(state, 'unknown')) END
    USING ERRCODE = 'DB012', CONSTRAINT = tenant, DETAIL = coalesce(state, '');
END $$;

-- Returns true for an active tenant, and fails for any other.
CREATE FUNCTION {schema}.require_tenant(tenant text) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
  state text := (SELECT t.state FROM {schema}.tenants t WHERE t.name = tenant);
BEGIN
  IF state = 'active' THEN RETURN true; END IF;
  RETURN {schema}.refuse_tenant(coalesce(tenant, ''), state);
END $$;

-- Returns a tenant's latest state, for a writer that has registered its position or is storing an outcome. A change of
-- the state waits for such writers, so the function needs no lock. Only a transaction with an older snapshot
-- takes one, which fails if the state has changed.
CREATE FUNCTION {schema}.tenant_state(tenant text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
  IF current_setting('transaction_isolation') IN ('read committed', 'read uncommitted') THEN
    RETURN (SELECT t.state FROM {schema}.tenants t WHERE t.name = tenant);
  END IF;
  RETURN (SELECT t.state FROM {schema}.tenants t WHERE t.name = tenant FOR SHARE);
END $$;

-- Refuses an event outside its tenant's streams, and any event of a tenant that must not write. The tombstone of a
-- deletion needs no tenant.
CREATE FUNCTION {schema}.check_tenant() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  state text;
BEGIN
  IF NEW.flags & (1 << 24) = 0 AND split_part(NEW.stream_id, '-', 1) = 'daybook_deletion' THEN RETURN NEW; END IF;
  IF NEW.flags & (1 << 24) = 0 OR NEW.tenant = '' OR {schema}.tenant_of(NEW.stream_id) <> NEW.tenant THEN
    PERFORM {schema}.refuse_tenant('', NULL);
  END IF;
  state := {schema}.tenant_state(NEW.tenant);
  IF state IN ('active', 'draining') OR state = 'arriving' AND NEW.flags & (1 << 25) <> 0 THEN RETURN NEW; END IF;
  PERFORM {schema}.refuse_tenant(NEW.tenant, state);
END $$;
GRANT EXECUTE ON FUNCTION {schema}.tenant_of(text), {schema}.refuse_tenant(text, text), {schema}.require_tenant(text),
  {schema}.tenant_state(text) TO PUBLIC;

-- Refuses the answer of a command without events once its tenant is being copied, because the copy could miss it.
CREATE FUNCTION {schema}.check_outcome() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  tenant text := split_part(NEW.scope, '/', 1);
  state  text := {schema}.tenant_state(tenant);
BEGIN
  IF state IN ('leaving', 'left') THEN PERFORM {schema}.refuse_tenant(tenant, state); END IF;
  RETURN NEW;
END $$;

-- Turns tenants on, unless the store already has events or messages without them. On a copy of a store with tenants,
-- it creates the triggers again.
CREATE FUNCTION {schema}.enable_tenants() RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
  LOCK TABLE {schema}.events, {schema}.outbox IN SHARE ROW EXCLUSIVE MODE;
  IF NOT (SELECT s.tenants FROM {schema}.store s) AND NOT EXISTS (SELECT FROM {schema}.tenants)
     AND (EXISTS (SELECT FROM {schema}.events) OR EXISTS (SELECT FROM {schema}.outbox)) THEN
    RETURN false;
  END IF;
  DROP TRIGGER IF EXISTS check_tenant ON {schema}.events;
  CREATE TRIGGER check_tenant BEFORE INSERT ON {schema}.events FOR EACH ROW EXECUTE FUNCTION {schema}.check_tenant();
  DROP TRIGGER IF EXISTS check_outcome ON {schema}.outcomes;
  CREATE TRIGGER check_outcome BEFORE INSERT ON {schema}.outcomes FOR EACH ROW WHEN (0 = ALL (NEW.events)) EXECUTE FUNCTION {schema}.check_outcome();
  UPDATE {schema}.store SET tenants = true;
  UPDATE {schema}.migrations SET serves = 27 WHERE version = 27 AND serves < 27;
  RETURN true;
END $$;
REVOKE EXECUTE ON FUNCTION {schema}.enable_tenants(), {schema}.note_tenant_change() FROM PUBLIC;

-- Existing roles need no new grants: those that may append may manage tenants, and those that may read events see them.
DO $$
DECLARE
  g record;
BEGIN
  FOR g IN SELECT CASE x.grantee WHEN 0 THEN 'PUBLIC' ELSE x.grantee::regrole::text END AS role, x.privilege_type AS privilege
             FROM pg_class c, aclexplode(c.relacl) x WHERE c.oid = '{schema}.events'::regclass AND x.privilege_type IN ('SELECT', 'INSERT') LOOP
    EXECUTE format('GRANT %s ON {schema}.tenants TO %s', CASE g.privilege WHEN 'INSERT' THEN 'INSERT, UPDATE' ELSE 'SELECT' END, g.role);
  END LOOP;
END $$;

-- Lets the deletion of a tenant find the operators' actions on its dead letters and commands after those are gone.
--
-- Serves programs from version 33 on.

ALTER TABLE {schema}.letter_actions ADD COLUMN tenant text NOT NULL DEFAULT '';  -- set when the dead letter is deleted
ALTER TABLE {schema}.command_actions ADD COLUMN tenant text NOT NULL DEFAULT '';  -- of the command

UPDATE {schema}.command_actions a SET tenant = coalesce(
         (SELECT f.tenant FROM {schema}.failed_commands f WHERE f.id = a.command),
         (SELECT split_part(o.scope, '/', 1) FROM {schema}.operations o WHERE o.id = a.command), '')
 WHERE (SELECT s.tenants FROM {schema}.store s);

-- Copies the tenant of a deleted dead letter to its audit records, which the workers' role cannot update.
CREATE FUNCTION {schema}.note_letter_tenant() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  UPDATE {schema}.letter_actions a SET tenant = coalesce(nullif(OLD.tenant, ''), {schema}.tenant_of(OLD.sequence)) WHERE a.letter = OLD.letter;
  RETURN NULL;
END $$;
REVOKE EXECUTE ON FUNCTION {schema}.note_letter_tenant() FROM PUBLIC;

CREATE TRIGGER note_letter_tenant AFTER DELETE ON {schema}.letters
  FOR EACH ROW WHEN (OLD.tenant <> '' OR strpos(OLD.sequence, '/') > 0) EXECUTE FUNCTION {schema}.note_letter_tenant();

-- Removes a tenant's dead letters, discards and blocked messages, except those of the consumers in kept.
CREATE OR REPLACE FUNCTION {schema}.purge_tenant_letters(gone text, kept text[])
 RETURNS void
 LANGUAGE plpgsql
AS $function$
BEGIN
  -- The new revision makes each worker read its blocked keys and discards again. The segments come first in the lock order.
  UPDATE {schema}.segments g SET parked_rev = g.parked_rev + 1 WHERE (g.consumer, g.version, g.segment) IN (
    SELECT x.consumer, x.version, x.segment FROM {schema}.segments x
     WHERE EXISTS (SELECT FROM {schema}.parked p WHERE p.consumer = x.consumer AND p.version = x.version
                      AND p.partition BETWEEN x.first_partition AND x.last_partition AND {schema}.tenant_of(p.sequence) = gone)
        OR EXISTS (SELECT FROM {schema}.discards d WHERE d.consumer = x.consumer AND d.version = x.version AND d.tenant = gone)
     ORDER BY 1, 2, 3 FOR UPDATE);
  DELETE FROM {schema}.parked p WHERE {schema}.tenant_of(p.sequence) = gone AND p.consumer <> ALL (kept);
  DELETE FROM {schema}.held h WHERE gone IN ({schema}.tenant_of(h.sequence), h.tenant) AND h.consumer <> ALL (kept);
  -- Dead letters come before their audit records, as in note_letter_tenant.
  WITH removed AS (DELETE FROM {schema}.letters l WHERE gone IN ({schema}.tenant_of(l.sequence), l.tenant) AND l.consumer <> ALL (kept) RETURNING l.letter)
  DELETE FROM {schema}.letter_actions a WHERE a.letter IN (SELECT r.letter FROM removed r);
  WITH items AS (DELETE FROM {schema}.redrive_items i WHERE {schema}.tenant_of(i.sequence) = gone RETURNING i.redrive),
  plans AS (UPDATE {schema}.redrives r SET selection = '', reason = '' WHERE r.redrive IN (SELECT i.redrive FROM items i) RETURNING r.redrive)
  UPDATE {schema}.letter_actions a SET reason = '' WHERE a.redrive IN (SELECT p.redrive FROM plans p);
  DELETE FROM {schema}.letter_actions a WHERE a.tenant = gone AND a.consumer <> ALL (kept);
  DELETE FROM {schema}.discards d WHERE d.tenant = gone;
  DELETE FROM {schema}.inbox_versions v WHERE {schema}.tenant_of(v.key) = gone AND v.consumer <> ALL (kept);
END $function$;

-- Removes a tenant's commands, messages and dead letters. It is idempotent. The caller keeps the end of the log from falling.
CREATE OR REPLACE FUNCTION {schema}.purge_tenant_commands(tenant text)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
DECLARE
  gone text := tenant;
  lo    text := tenant || '/';
  hi    text := tenant || '0'; -- the character after the slash
  -- An inbox goes on receiving the messages of a tenant that has moved.
  kept text[] := ARRAY(SELECT c.consumer FROM {schema}.consumers c, {schema}.tenants t WHERE c.kind = 'inbox' AND t.name = gone AND t.state = 'left');
BEGIN
  PERFORM {schema}.purge_tenant_letters(gone, kept);
  DELETE FROM {schema}.command_offers c USING {schema}.outbox e WHERE e.first_position = c.position AND e.tenant = gone;
  WITH operations AS (DELETE FROM {schema}.operations o WHERE o.scope >= lo AND o.scope < hi RETURNING o.id),
  failed AS (DELETE FROM {schema}.failed_commands f WHERE f.tenant = gone RETURNING f.id)
  DELETE FROM {schema}.command_actions a WHERE a.tenant = gone OR a.command IN (
    SELECT o.id FROM operations o UNION ALL SELECT f.id FROM failed f UNION ALL SELECT e.id FROM {schema}.outbox e WHERE e.topic = 'commands' AND e.tenant = gone);
  DELETE FROM {schema}.outcomes o WHERE o.scope >= lo AND o.scope < hi;
  DELETE FROM {schema}.outbox e WHERE e.tenant = gone OR {schema}.tenant_of(e.key) = gone;
END $function$;

-- Removes the messages that inboxes have stored for tenants which other shards have deleted, and reports whether this
-- shard has an inbox. It ignores the shard's own tenants.
CREATE OR REPLACE FUNCTION {schema}.purge_inboxes(deleted text[])
 RETURNS boolean
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
DECLARE
  gone text;
BEGIN
  FOR gone IN
    (SELECT {schema}.tenant_of(l.sequence) FROM {schema}.letters l UNION SELECT {schema}.tenant_of(h.sequence) FROM {schema}.held h
      UNION SELECT {schema}.tenant_of(v.key) FROM {schema}.inbox_versions v UNION SELECT a.tenant FROM {schema}.letter_actions a)
    INTERSECT SELECT d FROM unnest(deleted) d, {schema}.shard WHERE d <> ''
    EXCEPT SELECT t.name FROM {schema}.tenants t WHERE t.state <> 'left' ORDER BY 1
  LOOP
    PERFORM {schema}.purge_tenant_letters(gone, '{}');
  END LOOP;
  RETURN EXISTS (SELECT FROM {schema}.consumers c WHERE c.kind = 'inbox');
END $function$;

-- Tenants: queued commands, messages and dead letters.
--
-- Serves programs from version 4 on.

-- Reports whether to store an outbox message, or refuses it as check_tenant refuses an event. A message that continues
-- accepted work shares its transaction with other tenants, so it is never refused. It is dropped if its tenant is deleted.
CREATE FUNCTION {schema}.admit_message(tenant text, accepted boolean) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
  state text := {schema}.tenant_state(tenant);
BEGIN
  IF state IN ('active', 'draining') THEN RETURN true; END IF;
  IF accepted THEN RETURN state IS NULL OR state NOT IN ('deleting', 'deleted'); END IF;
  RETURN {schema}.refuse_tenant(tenant, state);
END $$;
GRANT EXECUTE ON FUNCTION {schema}.admit_message(text, boolean) TO PUBLIC;

-- Names up to five kinds of a tenant's unfinished work. Messages count until the relay and every subscriber of their
-- topic have passed them. An inbox serves the tenants of all shards, so its blocked keys neither count nor move. Nor do
-- those of a projection version that is not active. The tenant '' is a store without tenants.
CREATE FUNCTION {schema}.tenant_command_work(tenant text) RETURNS SETOF text LANGUAGE sql STABLE AS $$
  WITH floors AS (SELECT g.consumer, g.version, min(g.floor) AS floor FROM {schema}.segments g GROUP BY 1, 2),
  readers AS (
    SELECT s.topic, greatest(f.floor, s.start_position) AS floor FROM {schema}.subscribers s JOIN floors f USING (consumer, version) WHERE s.state = 'following'
    UNION ALL SELECT NULL, f.floor FROM floors f WHERE f.consumer = 'outbox-relay')
  SELECT w.kind || ': ' || w.n || w.remedy FROM (VALUES
    ('queued commands', (
      SELECT count(DISTINCT e.id) FROM {schema}.outbox e
       WHERE e.topic = 'commands' AND $1 IN ('', e.tenant) AND e.first_position > coalesce((SELECT f.floor FROM floors f WHERE f.consumer = 'commands' AND f.version = 1), 0)
         AND (SELECT o.finished_at FROM {schema}.operations o WHERE o.id = e.id) IS NULL
         AND coalesce((SELECT c.state FROM {schema}.saga_commands c WHERE c.command = e.id), 'sent') = 'sent'), ' (see `daybook command list`)'),
    ('failed commands', (SELECT count(*) FROM {schema}.failed_commands f WHERE $1 IN ('', f.tenant)), ' (retry or cancel them; see `daybook command list`)'),
    ('blocked keys', (SELECT count(*) FROM (SELECT p.consumer, p.version, p.sequence FROM {schema}.parked p UNION SELECT h.consumer, h.version, h.sequence FROM {schema}.held h) k
                       WHERE (k.consumer, k.version) NOT IN (SELECT v.consumer, v.version FROM {schema}.projection_versions v WHERE v.role <> 'active')
                         AND ($1 = '' OR {schema}.tenant_of(k.sequence) = $1 AND k.consumer NOT IN (SELECT c.consumer FROM {schema}.consumers c WHERE c.kind = 'inbox'))),
      ' (see `daybook deadletter list`)'),
    ('undelivered messages', (
      SELECT count(*) FROM {schema}.outbox e
       WHERE e.topic <> 'commands' AND e.first_position >= (SELECT min(r.floor) FROM readers r) >> 12 << 12 AND $1 IN ('', {schema}.tenant_of(e.key))
         AND EXISTS (SELECT FROM readers r WHERE coalesce(r.topic = e.topic, true) AND r.floor < e.last_position)), ' (see `daybook status`)')
  ) w(kind, n, remedy) WHERE w.n > 0 $$;

-- Removes a tenant's dead letters and blocked messages, except those of the consumers in kept.
CREATE FUNCTION {schema}.purge_tenant_letters(gone text, kept text[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  -- The new revision makes each worker read its blocked keys again. The segments come first in the lock order.
  UPDATE {schema}.segments g SET parked_rev = g.parked_rev + 1 WHERE (g.consumer, g.version, g.segment) IN (
    SELECT x.consumer, x.version, x.segment FROM {schema}.segments x
     WHERE EXISTS (SELECT FROM {schema}.parked p WHERE p.consumer = x.consumer AND p.version = x.version
                      AND p.partition BETWEEN x.first_partition AND x.last_partition AND {schema}.tenant_of(p.sequence) = gone)
     ORDER BY 1, 2, 3 FOR UPDATE);
  DELETE FROM {schema}.parked p WHERE {schema}.tenant_of(p.sequence) = gone AND p.consumer <> ALL (kept);
  DELETE FROM {schema}.held h WHERE gone IN ({schema}.tenant_of(h.sequence), h.tenant) AND h.consumer <> ALL (kept);
  WITH items AS (DELETE FROM {schema}.redrive_items i WHERE {schema}.tenant_of(i.sequence) = gone RETURNING i.redrive),
  plans AS (UPDATE {schema}.redrives r SET selection = '', reason = '' WHERE r.redrive IN (SELECT i.redrive FROM items i) RETURNING r.redrive)
  UPDATE {schema}.letter_actions a SET reason = '' WHERE a.redrive IN (SELECT p.redrive FROM plans p);
  WITH removed AS (DELETE FROM {schema}.letters l WHERE gone IN ({schema}.tenant_of(l.sequence), l.tenant) AND l.consumer <> ALL (kept) RETURNING l.letter)
  DELETE FROM {schema}.letter_actions a WHERE a.letter IN (SELECT r.letter FROM removed r);
  DELETE FROM {schema}.inbox_versions v WHERE {schema}.tenant_of(v.key) = gone AND v.consumer <> ALL (kept);
END $$;

-- Removes a tenant's commands, messages and dead letters. It is idempotent. The caller keeps the end of the log from falling.
CREATE FUNCTION {schema}.purge_tenant_commands(tenant text) RETURNS void LANGUAGE plpgsql AS $$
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
  DELETE FROM {schema}.command_actions a WHERE a.command IN (
    SELECT o.id FROM operations o UNION ALL SELECT f.id FROM failed f UNION ALL SELECT e.id FROM {schema}.outbox e WHERE e.topic = 'commands' AND e.tenant = gone);
  DELETE FROM {schema}.outcomes o WHERE o.scope >= lo AND o.scope < hi;
  DELETE FROM {schema}.outbox e WHERE e.tenant = gone OR {schema}.tenant_of(e.key) = gone;
END $$;
REVOKE EXECUTE ON FUNCTION {schema}.purge_tenant_commands(text), {schema}.purge_tenant_letters(text, text[]) FROM PUBLIC;

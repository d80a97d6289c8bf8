-- Names up to five kinds of a tenant's unfinished work. Messages count until the relay and every subscriber of their
-- topic have passed them. An inbox serves the tenants of all shards, so its blocked keys neither count nor move. Nor do
-- those of a projection version that is not active. The tenant '' is a store without tenants.
CREATE OR REPLACE FUNCTION {schema}.tenant_command_work(tenant text)
 RETURNS SETOF text
 LANGUAGE plpgsql
 STABLE
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_custom_plan'
AS $function$
BEGIN
  RETURN QUERY
  WITH floors AS (SELECT g.consumer, g.version, min(g.floor) AS floor FROM {schema}.segments g GROUP BY 1, 2),
  readers AS (
    SELECT s.topic, greatest(f.floor, s.start_position) AS floor FROM {schema}.subscribers s JOIN floors f USING (consumer, version) WHERE s.state = 'following'
    UNION ALL SELECT NULL, f.floor FROM floors f WHERE f.consumer = 'outbox-relay')
  SELECT w.kind || ': ' || w.n || w.remedy FROM (VALUES
    ('queued commands', (
      SELECT count(*) FROM (
        SELECT m.id FROM {schema}.outbox m
         WHERE m.topic = 'commands' AND $1 IN ('', m.tenant) AND m.first_position > coalesce((SELECT f.floor FROM floors f WHERE f.consumer = 'commands' AND f.version = 1), 0)
        UNION SELECT q.id FROM {schema}.queued_commands q WHERE $1 = '' OR q.owner = $1) e
       WHERE (SELECT o.finished_at FROM {schema}.operations o WHERE o.id = e.id) IS NULL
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
  ) w(kind, n, remedy) WHERE w.n > 0;
END $function$;

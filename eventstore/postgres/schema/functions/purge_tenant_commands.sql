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
  WITH operations AS (DELETE FROM {schema}.operations o WHERE o.scope >= lo AND o.scope < hi RETURNING o.id),
  failed AS (DELETE FROM {schema}.failed_commands f WHERE f.tenant = gone RETURNING f.id)
  DELETE FROM {schema}.command_actions a WHERE a.tenant = gone OR a.command IN (
    SELECT o.id FROM operations o UNION ALL SELECT f.id FROM failed f UNION ALL SELECT e.id FROM {schema}.outbox e WHERE e.topic = 'commands' AND e.tenant = gone);
  DELETE FROM {schema}.outcomes o WHERE o.scope >= lo AND o.scope < hi;
  DELETE FROM {schema}.outbox e WHERE e.tenant = gone OR {schema}.tenant_of(e.key) = gone;
END $function$;

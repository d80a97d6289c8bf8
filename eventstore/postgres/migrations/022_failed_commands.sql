-- Asynchronous commands that failed for good, and the actions of operators on commands.
--
-- Serves programs from version 4 on.

-- A copy of the outbox message, which stays until an operator retries or dismisses the command. Its error is in the table
-- operations, where an erasure redacts it. The commands of sagas are not copied.
CREATE TABLE {schema}.failed_commands (
  id              uuid PRIMARY KEY,
  position        bigint NOT NULL UNIQUE,    -- in the outbox
  scope           text COLLATE "C" NOT NULL,
  idempotency_key text COLLATE "C" NOT NULL,
  key_used        boolean NOT NULL,          -- the command may have taken effect, or its key belongs to another one
  attempts        int NOT NULL,
  failed_at       timestamptz NOT NULL DEFAULT clock_timestamp(),
  recorded_at     timestamptz NOT NULL,
  key             text COLLATE "C" NOT NULL,
  type            text COLLATE "C" NOT NULL,
  content_type    text COLLATE "C" NOT NULL,
  tenant          text COLLATE "C" NOT NULL,
  correlation_id  text COLLATE "C" NOT NULL,
  causation_id    text COLLATE "C" NOT NULL,
  actor           text COLLATE "C" NOT NULL,
  headers         bytea NOT NULL,
  data            bytea NOT NULL
);

CREATE TABLE {schema}.command_actions (
  id       uuid PRIMARY KEY DEFAULT gen_random_uuid(),
  command  uuid NOT NULL,
  position bigint NOT NULL,           -- of the command's latest copy in the outbox
  type     text COLLATE "C" NOT NULL,
  action   text NOT NULL,             -- retry, cancel or dismiss
  actor    text NOT NULL,
  reason   text NOT NULL,
  at       timestamptz NOT NULL DEFAULT clock_timestamp(),
  result   text NOT NULL              -- a code; empty while the action waits for a dispatcher
);
CREATE INDEX command_actions_history ON {schema}.command_actions (at);
CREATE INDEX command_actions_of ON {schema}.command_actions (command);
CREATE INDEX command_actions_waiting ON {schema}.command_actions (position) WHERE result = '';

-- Lets a failed command run again under its own idempotency key. It removes the expiry that the dispatcher stored when it
-- gave up, and never a success or a refusal. It runs as the owner, because workers cannot delete outcomes.
CREATE FUNCTION {schema}.reopen_command(p_id uuid) RETURNS void LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
  DELETE FROM {schema}.outcomes o USING {schema}.failed_commands f
   WHERE f.id = p_id AND o.scope = f.scope AND o.key = f.idempotency_key AND o.kind = 2;
  INSERT INTO {schema}.operations AS o (id, scope, type, accepted_at)
  SELECT f.id, f.scope, f.type, f.recorded_at FROM {schema}.failed_commands f WHERE f.id = p_id
      ON CONFLICT (id) DO UPDATE
     SET state = 'accepted', progress = 0, note = '', code = '', reason = '', failures = 0, failing_since = NULL, retry_at = NULL,
         started_at = NULL, finished_at = NULL, changed_at = clock_timestamp(), revision = o.revision + 1;
$$;
REVOKE EXECUTE ON FUNCTION {schema}.reopen_command(uuid) FROM PUBLIC;

-- Existing roles need no new grants.
SELECT {schema}.copy_grants('{schema}.operations', '{schema}.failed_commands'),
       {schema}.copy_grants('{schema}.operations', '{schema}.command_actions');
DO $$
DECLARE
  g record;
BEGIN
  FOR g IN SELECT DISTINCT CASE x.grantee WHEN 0 THEN 'PUBLIC' ELSE x.grantee::regrole::text END AS role
             FROM pg_class c, aclexplode(c.relacl) x WHERE c.oid = '{schema}.operations'::regclass AND x.privilege_type = 'UPDATE' LOOP
    EXECUTE format('GRANT EXECUTE ON FUNCTION {schema}.reopen_command(uuid) TO %s', g.role);
  END LOOP;
END $$;

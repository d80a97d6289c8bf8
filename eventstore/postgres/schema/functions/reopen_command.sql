-- Lets a failed command run again under its own idempotency key. It removes the expiry that the dispatcher stored when it
-- gave up, and never a success or a refusal. It runs as the owner, because workers cannot delete outcomes.
CREATE OR REPLACE FUNCTION {schema}.reopen_command(p_id uuid)
 RETURNS void
 LANGUAGE sql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
  DELETE FROM {schema}.outcomes o USING {schema}.failed_commands f
   WHERE f.id = p_id AND o.scope = f.scope AND o.key = f.idempotency_key AND o.kind = 2;
  INSERT INTO {schema}.operations AS o (id, scope, type, accepted_at)
  SELECT f.id, f.scope, f.type, f.recorded_at FROM {schema}.failed_commands f WHERE f.id = p_id
      ON CONFLICT (id) DO UPDATE
     SET state = 'accepted', progress = 0, note = '', code = '', reason = '', failures = 0, failing_since = NULL, retry_at = NULL,
         started_at = NULL, finished_at = NULL, changed_at = clock_timestamp(), revision = o.revision + 1;
$function$;

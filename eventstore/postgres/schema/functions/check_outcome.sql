-- Refuses the answer of a command without events once its tenant is being copied, because the copy could miss it.
CREATE OR REPLACE FUNCTION {schema}.check_outcome()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
DECLARE
  tenant text := split_part(NEW.scope, '/', 1);
  state  text := {schema}.tenant_state(tenant);
BEGIN
  IF state IN ('leaving', 'left') THEN PERFORM {schema}.refuse_tenant(tenant, state); END IF;
  RETURN NEW;
END $function$;

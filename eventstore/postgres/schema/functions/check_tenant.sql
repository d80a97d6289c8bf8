-- Refuses an event outside its tenant's streams, and any event of a tenant that must not write. The tombstone of a
-- deletion needs no tenant.
CREATE OR REPLACE FUNCTION {schema}.check_tenant()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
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
END $function$;

-- Copies the tenant of a deleted dead letter to its audit records, which the workers' role cannot update.
CREATE OR REPLACE FUNCTION {schema}.note_letter_tenant()
 RETURNS trigger
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
BEGIN
  UPDATE {schema}.letter_actions a SET tenant = coalesce(nullif(OLD.tenant, ''), {schema}.tenant_of(OLD.sequence)) WHERE a.letter = OLD.letter;
  RETURN NULL;
END $function$;

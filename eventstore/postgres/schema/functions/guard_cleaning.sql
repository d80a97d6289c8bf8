-- Cleaning cannot see the unsent messages of a detached table partition, and would pass them.
CREATE OR REPLACE FUNCTION {schema}.guard_cleaning()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
BEGIN
  PERFORM {schema}.require_history(OLD.outbox_cleaned, NEW.outbox_cleaned, 'outbox');
  RETURN NULL;
END $function$;

-- Waits for running appends, blocks new ones until the transaction ends, and returns the end of the log. The first call
-- creates the trigger for queue_inline, so a store that never changes an inline view does not pay for it.
CREATE OR REPLACE FUNCTION {schema}.track_inline()
 RETURNS bigint
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET lock_timeout TO '200ms'
AS $function$
BEGIN
  LOCK TABLE ONLY {schema}.events IN SHARE ROW EXCLUSIVE MODE;
  IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = '{schema}.events'::regclass AND tgname = 'queue_inline') THEN
    CREATE TRIGGER queue_inline AFTER INSERT ON {schema}.events REFERENCING NEW TABLE AS appended
      FOR EACH STATEMENT EXECUTE FUNCTION {schema}.queue_inline();
  END IF;
  RETURN (SELECT coalesce(max(e.position), 0) FROM {schema}.events e);
END $function$;

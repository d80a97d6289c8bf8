-- A deletion of events waits for a batch of the backfill, so that it finds the rows that the batch stores.
CREATE OR REPLACE FUNCTION {schema}.await_tagging()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
BEGIN
  PERFORM pg_advisory_xact_lock({schema}.tagging_lock());
  RETURN NULL;
END $function$;

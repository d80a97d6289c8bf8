-- On the new server, undoes prepare_subscriber after the last change has arrived. It fails if a table is still being copied.
CREATE OR REPLACE FUNCTION {schema}.finish_subscriber()
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
DECLARE
  copying text := (SELECT string_agg(c.oid::regclass::text, ', ') FROM pg_subscription_rel s JOIN pg_class c ON c.oid = s.srrelid
                    WHERE c.relnamespace = '{schema}'::regnamespace AND s.srsubstate <> 'r');
BEGIN
  IF copying IS NOT NULL THEN
    RAISE EXCEPTION 'daybook: the subscription is still copying %: wait for it, and look for errors in the log of the new server', copying;
  END IF;
  DROP TRIGGER follow_added ON {schema}.ranges;
  DROP TRIGGER follow_restricted ON {schema}.ranges;
  DROP TRIGGER follow_emptied ON {schema}.ranges;
  DROP TRIGGER IF EXISTS refuse_migration ON {schema}.migrations;
  PERFORM {schema}.guard_tags('{}');  -- a tag may have been enforced since the schema was copied
END $function$;

-- An erasure frees the subject's values, whichever release runs it. Its later phases remove the rows of appends that
-- were in progress.
CREATE OR REPLACE FUNCTION {schema}.erase_tags()
 RETURNS trigger
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
BEGIN
  DELETE FROM {schema}.event_tags t WHERE t.subject = NEW.subject AND t.subject <> ''
     AND EXISTS (SELECT FROM {schema}.subject_keys k WHERE k.subject = NEW.subject AND k.wrapped IS NULL);
  RETURN NULL;
END $function$;

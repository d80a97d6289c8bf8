-- Follows each append in a transaction that may have several. After a rejected append, the session's last position is
-- an earlier one, or it has none.
CREATE OR REPLACE FUNCTION {schema}.note_append()
 RETURNS text
 LANGUAGE plpgsql
AS $function$
DECLARE
  lowest  bigint;
  highest bigint;
BEGIN
  IF current_setting('daybook.appended_{tag}', true) IS DISTINCT FROM '1' THEN
    RETURN set_config('daybook.appended_{tag}', '1', true);
  END IF;
  lowest := nullif(current_setting('daybook.above_{tag}', true), '')::bigint + 1;
  BEGIN
    highest := currval('{schema}.log_position'::regclass);
  EXCEPTION WHEN object_not_in_prerequisite_state THEN
    RETURN NULL;
  END;
  INSERT INTO {schema}.joined_appends (first_position, last_position) SELECT lowest, highest WHERE highest > lowest ON CONFLICT DO NOTHING;
  RETURN NULL;
END $function$;

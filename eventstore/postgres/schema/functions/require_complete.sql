-- Gives SQL readers an error in place of partial rows.
CREATE OR REPLACE FUNCTION {schema}.require_complete(p_name text, p_version integer, p_complete boolean)
 RETURNS boolean
 LANGUAGE plpgsql
 STABLE PARALLEL SAFE
AS $function$
BEGIN
  IF p_complete THEN RETURN true; END IF;
  RAISE EXCEPTION 'daybook: projection % version % is rebuilding', p_name, p_version
    USING ERRCODE = 'DB008', HINT = 'Retry in a new transaction. "daybook projection show" reports the progress.';
END $function$;

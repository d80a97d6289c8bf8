-- The value that the position sequence must be moved to, or NULL if it is not behind.
CREATE OR REPLACE FUNCTION {schema}.sequence_target()
 RETURNS bigint
 LANGUAGE plpgsql
AS $function$
DECLARE
  used bigint := greatest({schema}.log_end({schema}.last_drawn()), (SELECT s.timeline_start FROM {schema}.store s WHERE s.singleton));
BEGIN
  -- The sequence is read again after the rows: every visible row drew its position before.
  RETURN CASE WHEN used > {schema}.last_drawn() THEN used END;
END $function$;

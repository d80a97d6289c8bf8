-- The timeline that the server writes to. It is 0 on a standby and on services that hide the write-ahead log.
-- pg_control_checkpoint() would report the old timeline until the first checkpoint after a promotion.
CREATE OR REPLACE FUNCTION {schema}.server_timeline()
 RETURNS bigint
 LANGUAGE plpgsql
 STABLE
AS $function$
BEGIN
  RETURN ('x' || left(pg_walfile_name('0/1'), 8))::bit(32)::bigint;
EXCEPTION WHEN object_not_in_prerequisite_state OR feature_not_supported OR insufficient_privilege OR undefined_function THEN
  RETURN 0;
END $function$;

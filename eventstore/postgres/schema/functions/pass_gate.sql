-- Waits while a worker holds back new transactions. The worker limits that time, so the caller's lock_timeout need not.
CREATE OR REPLACE FUNCTION {schema}.pass_gate(gate bigint)
 RETURNS boolean
 LANGUAGE plpgsql
 SET lock_timeout TO '0'
AS $function$
BEGIN
  RETURN pg_advisory_xact_lock_shared(gate) IS NOT NULL;
END $function$;

-- Runs a statement that makes object follow a switch. If the database refuses it, the error names the object.
CREATE OR REPLACE FUNCTION {schema}.follow(statement text, object text, remedy text)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
BEGIN
  EXECUTE statement;
EXCEPTION WHEN lock_not_available OR transaction_rollback OR insufficient_resources OR system_error THEN
  RAISE;
WHEN OTHERS THEN
  RAISE EXCEPTION 'daybook: % (%): %', object, SQLERRM, remedy;
END $function$;

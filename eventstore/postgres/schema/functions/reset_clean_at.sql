-- An erasure that any release repeats must wait for the mirrors again.
CREATE OR REPLACE FUNCTION {schema}.reset_clean_at()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
BEGIN
  NEW.clean_at := NULL;
  RETURN NEW;
END $function$;

-- Called for an outcome that is found under a key whose command is about to be carried out.
CREATE OR REPLACE FUNCTION {schema}.refuse_known_key()
 RETURNS boolean
 LANGUAGE plpgsql
AS $function$
BEGIN
  RAISE EXCEPTION 'daybook: an outcome is stored under this key' USING ERRCODE = 'DB005';
END $function$;

CREATE OR REPLACE FUNCTION {schema}.refuse_adopted()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
BEGIN
  RAISE EXCEPTION 'daybook: this store is read-only, because another store has adopted it as a tenant: write there' USING ERRCODE = 'DB012', DETAIL = 'left';
END $function$;

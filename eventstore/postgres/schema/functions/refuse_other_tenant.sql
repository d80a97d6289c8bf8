CREATE OR REPLACE FUNCTION {schema}.refuse_other_tenant()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
BEGIN
  RAISE EXCEPTION 'daybook: a handler or OnForget changed a row of another tenant in %: include the column tenant in its keys and conditions', TG_TABLE_NAME;
END $function$;

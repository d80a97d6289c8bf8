CREATE OR REPLACE FUNCTION {schema}.refuse_change()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
BEGIN
  IF TG_OP = 'DELETE' AND current_setting('daybook.deleting_{tag}', true) = '1' THEN RETURN NULL; END IF;
  RAISE EXCEPTION 'daybook: % of % refused: events are never changed; append a correcting event', TG_OP, TG_TABLE_NAME
    USING ERRCODE = 'DB004';
END $function$;

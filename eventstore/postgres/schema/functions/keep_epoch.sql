CREATE OR REPLACE FUNCTION {schema}.keep_epoch()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
BEGIN
  INSERT INTO {schema}.epochs (epoch) VALUES (OLD.epoch) ON CONFLICT (epoch) DO UPDATE SET ended_at = excluded.ended_at;
  RETURN NULL;
END $function$;

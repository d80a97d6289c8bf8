-- A shard accepts a new tenant only from a transaction that has checked the directory.
CREATE OR REPLACE FUNCTION {schema}.check_placed()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
BEGIN
  IF EXISTS (SELECT FROM {schema}.shard) AND current_setting('daybook.placed', true) IS DISTINCT FROM NEW.name THEN
    RAISE EXCEPTION 'daybook: this store is shard %, and another shard may have tenant %: add it with Shards.Add, or give `daybook tenant add` all shards',
      (SELECT quote_literal(s.name) FROM {schema}.shard s), quote_literal(NEW.name);
  END IF;
  RETURN NULL;
END $function$;

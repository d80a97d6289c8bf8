-- Replication would carry neither the functions nor the tables of a migration. The argument is the publication.
CREATE OR REPLACE FUNCTION {schema}.refuse_migration()
 RETURNS trigger
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
BEGIN
  IF EXISTS (SELECT FROM pg_publication WHERE pubname = TG_ARGV[0]) THEN
    RAISE EXCEPTION 'daybook: the store is being moved by logical replication: finish the move, or run DROP PUBLICATION %, and then migrate',
      quote_ident(TG_ARGV[0]) USING ERRCODE = 'object_in_use';
  END IF;
  RETURN NEW;
END $function$;

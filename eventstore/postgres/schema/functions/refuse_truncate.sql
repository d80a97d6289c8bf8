-- The argument is the projection's name. Setup, handlers and OnForget may truncate the tables of their own version, whose
-- schema is then in the setting daybook.entered.
CREATE OR REPLACE FUNCTION {schema}.refuse_truncate()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
DECLARE
  storage text := '"' || TG_TABLE_SCHEMA || '"';
BEGIN
  IF lower(current_setting('daybook.allow_truncate', true)) IN ('on', 'true') OR current_setting('daybook.entered', true) = storage THEN
    RETURN NULL;
  END IF;
  RAISE EXCEPTION 'daybook: TRUNCATE of %.% refused: the projection would continue without its earlier events: run `daybook projection rebuild %` to replace the rows; %',
    quote_ident(TG_TABLE_SCHEMA), quote_ident(TG_TABLE_NAME), TG_ARGV[0],
    'to empty the table on purpose, as in a test that also empties the log, run `SET LOCAL daybook.allow_truncate = on` in the same transaction'
    USING ERRCODE = 'DB013', HINT = 'To free the space of a retired version, run `daybook projection drop`.';
END $function$;

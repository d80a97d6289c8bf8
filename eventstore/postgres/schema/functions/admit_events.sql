-- Precedes each append in a transaction that may have several. A view applies all of them in one transaction.
CREATE OR REPLACE FUNCTION {schema}.admit_events(events bigint, bytes bigint)
 RETURNS text
 LANGUAGE plpgsql
AS $function$
DECLARE
  earlier bigint[] := coalesce(nullif(current_setting('daybook.admitted_{tag}', true), ''), '{0,0}');
BEGIN
  events := events + earlier[1];
  bytes := bytes + earlier[2];
  IF events > 20000 OR bytes > 512 << 20 THEN
    RAISE EXCEPTION 'daybook: the transaction is too large for a view to apply it whole' USING ERRCODE = 'DB015',
      DETAIL = format('%s events, %s bytes', events, bytes);
  END IF;
  RETURN set_config('daybook.admitted_{tag}', ARRAY[events, bytes]::text, true);
END $function$;

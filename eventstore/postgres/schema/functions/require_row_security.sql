-- Part of every SQL view. It refuses to bypass row-level security that was enabled after the view was made.
CREATE OR REPLACE FUNCTION {schema}.require_row_security(source regclass, home text, plain text)
 RETURNS boolean
 LANGUAGE plpgsql
 STABLE PARALLEL SAFE
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
BEGIN
  IF NOT row_security_active(source) THEN RETURN true; END IF;
  IF EXISTS (SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace, pg_options_to_table(c.reloptions) o
              WHERE n.nspname = home::name AND c.relname = plain::name
                AND CASE o.option_name WHEN 'security_invoker' THEN o.option_value::boolean END) THEN
    RETURN true;
  END IF;
  RAISE EXCEPTION 'daybook: %.% would bypass the row-level security of %: call App.Migrate or projection.Install, or set security_invoker if it was rewritten by hand',
    quote_ident(home), quote_ident(plain), source
    USING ERRCODE = 'insufficient_privilege';
END $function$;

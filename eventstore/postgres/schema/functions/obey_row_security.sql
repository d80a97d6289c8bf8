-- Makes a generated SQL view obey the row-level security of its table, if that has any. Its readers could read all rows
-- and columns, so their grant on the table gives them nothing new.
CREATE OR REPLACE FUNCTION {schema}.obey_row_security(reader regclass, source regclass)
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
DECLARE
  v    pg_class := (SELECT c FROM pg_class c WHERE c.oid = reader);
  role oid;
BEGIN
  IF NOT (SELECT relrowsecurity FROM pg_class WHERE oid = source) OR NOT {schema}.is_generated(reader, source, source)
     OR EXISTS (SELECT FROM pg_options_to_table(v.reloptions) o WHERE CASE o.option_name WHEN 'security_invoker' THEN o.option_value::boolean END) THEN
    RETURN;
  END IF;
  EXECUTE format('ALTER VIEW %s SET (security_invoker = true)', reader);
  FOR role IN SELECT grantee FROM aclexplode(v.relacl) WHERE privilege_type = 'SELECT' LOOP
    EXECUTE format('GRANT SELECT ON %s TO %s', source, {schema}.role_name(role));
  END LOOP;
END $function$;

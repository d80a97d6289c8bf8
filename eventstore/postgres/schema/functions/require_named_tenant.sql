-- Fails a statement that names no tenant, or that asks for all and would get only some rows of source.
CREATE OR REPLACE FUNCTION {schema}.require_named_tenant(source regclass, plans_all boolean, serves_all boolean)
 RETURNS boolean
 LANGUAGE plpgsql
 STABLE PARALLEL SAFE
AS $function$
BEGIN
  IF coalesce(nullif(current_setting('daybook.reading', true), ''), current_setting('daybook.tenant', true)) NOT IN ('', '*') THEN
    RETURN true;
  ELSIF (coalesce(nullif(current_setting('daybook.reading', true), ''), current_setting('daybook.tenant', true)) = '*') IS NOT TRUE THEN
    RAISE EXCEPTION 'daybook: the statement names no tenant, and % has the rows of all: send it through App.SQL, or set daybook.tenant to a tenant, or to * for all', source
      USING ERRCODE = 'DB014';
  ELSIF NOT plans_all THEN
    RAISE EXCEPTION 'daybook: the statement asks for all tenants of %, but this connection has prepared it for one: give it a text of its own, for example with a comment', source
      USING ERRCODE = 'DB014';
  ELSIF NOT serves_all AND row_security_active(source) THEN
    RAISE EXCEPTION 'daybook: role % may not read all tenants of %: name one in daybook.tenant, or grant the role SELECT on the column state of the table tenants', quote_ident(current_user), source
      USING ERRCODE = 'insufficient_privilege';
  END IF;
  RETURN true;
END $function$;

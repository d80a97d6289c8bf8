-- Reports whether the statement that is being planned asks for all tenants. It is declared IMMUTABLE, so that the planner
-- reduces shows_tenant to an equality for all other statements. A plan that outlasts the setting shows no wrong row.
-- The setting daybook.reading is that of a handler or of App.SQL, and precedes what the session names.
CREATE OR REPLACE FUNCTION {schema}.plans_all_tenants()
 RETURNS boolean
 LANGUAGE plpgsql
 IMMUTABLE PARALLEL SAFE
AS $function$
BEGIN
  RETURN (coalesce(nullif(current_setting('daybook.reading', true), ''), current_setting('daybook.tenant', true)) = '*') IS TRUE;
END $function$;

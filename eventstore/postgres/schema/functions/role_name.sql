CREATE OR REPLACE FUNCTION {schema}.role_name(role oid)
 RETURNS text
 LANGUAGE sql
 STABLE
AS $function$
  SELECT CASE role WHEN 0 THEN 'PUBLIC' ELSE role::regrole::text END
$function$;

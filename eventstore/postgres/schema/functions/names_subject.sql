-- Whether data may hold an unencrypted JSON result with 10,000 values, one of whose fields has one of the IDs. Each ID
-- has the form that erase_results gives it. Such a result has more than 4,096 bytes, unless JSON omits most of its values.
CREATE OR REPLACE FUNCTION {schema}.names_subject(data bytea, tenant text, ids text[])
 RETURNS boolean
 LANGUAGE sql
 IMMUTABLE
 SET standard_conforming_strings TO 'on'
AS $function$
  SELECT CASE WHEN position('\301DBPRIV'::bytea IN data) > 0 THEN false ELSE EXISTS (
    SELECT unnest(ids) INTERSECT SELECT tenant || '/' || ltrim(m[1], '"') FROM regexp_matches(encode(data, 'escape'), '":("[^"]*|[-.0-9]+)', 'g') m) END
$function$;

CREATE OR REPLACE FUNCTION {schema}.deletion_subject(stream text)
 RETURNS text
 LANGUAGE sql
 IMMUTABLE
AS $function$ SELECT chr(31) || 'stream ' || stream $function$;

-- The advisory lock of a transaction that changes tagged_types or tags stored events.
CREATE OR REPLACE FUNCTION {schema}.tagging_lock()
 RETURNS bigint
 LANGUAGE sql
 IMMUTABLE
AS $function$ SELECT hashtextextended('daybook tagging {tag}', 0) $function$;

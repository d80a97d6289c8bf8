-- Replaces a field of the reply in a saga's buffered input. It skips the part before the reply's command ID, where the
-- name of a step could be taken for the field.
CREATE OR REPLACE FUNCTION {schema}.redacted_input(body bytea, field bytea, encoded bytea)
 RETURNS bytea
 LANGUAGE sql
 IMMUTABLE
AS $function$
  SELECT substr(body, 1, reply_at) || {schema}.redacted_field(substr(body, reply_at + 1), field, encoded)
    FROM position(decode('a7', 'hex') || 'command'::bytea || decode('d924', 'hex') IN body) reply_at
$function$;

-- A needle occurs in every payload of its subject: 0xc1, the length of the ID as a varint, and the ID.
CREATE OR REPLACE FUNCTION {schema}.subject_needle(id bytea)
 RETURNS bytea
 LANGUAGE sql
 IMMUTABLE
AS $function$
  SELECT CASE WHEN length(id) < 128 THEN set_byte(decode('c100', 'hex'), 1, length(id))
    ELSE set_byte(set_byte(decode('c10000', 'hex'), 1, 128 + length(id) % 128), 2, length(id) / 128) END || id
$function$;

-- Most envelopes have one subject, whose needle starts at byte 42. Once this function is inlined, that is a hash lookup.
CREATE OR REPLACE FUNCTION {schema}.has_subject(data bytea, needles bytea[])
 RETURNS boolean
 LANGUAGE sql
 IMMUTABLE
AS $function$
  SELECT CASE WHEN data IS NULL OR position(decode('c1', 'hex') || 'DBPRIV'::bytea IN data) = 0 OR length(data) < 43 THEN false
              WHEN get_byte(data, 0) = 193 AND get_byte(data, 40) = 1 AND get_byte(data, 42) < 128
                THEN substr(data, 42, 2 + get_byte(data, 42)) = ANY (needles)
              ELSE {schema}.has_needle(data, needles) END
$function$;

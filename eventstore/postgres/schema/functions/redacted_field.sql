-- Replaces the string or bytes that follow a key in a MessagePack map, by default with the string "[erased]".
CREATE OR REPLACE FUNCTION {schema}.redacted_field(data bytea, field bytea, encoded bytea DEFAULT (decode('a8'::text, 'hex'::text) || '\x5b6572617365645d'::bytea))
 RETURNS bytea
 LANGUAGE plpgsql
 IMMUTABLE
AS $function$
DECLARE
  key_at int := position(set_byte('\x00', 0, 160 + length(field)) || field IN data);
  value_at int := key_at + length(field); -- counted from 0
  tag int;
  width int;
  size int;
BEGIN
  IF key_at = 0 OR value_at >= length(data) THEN RETURN data; END IF;
  tag := get_byte(data, value_at);
  width := CASE WHEN tag BETWEEN 161 AND 191 THEN 0 WHEN tag BETWEEN 217 AND 219 THEN 1 << (tag - 217)
                WHEN tag BETWEEN 196 AND 198 THEN 1 << (tag - 196) END;
  IF width IS NULL THEN RETURN data; END IF;
  size := CASE width WHEN 0 THEN tag - 160 ELSE 0 END;
  FOR i IN 1 .. width LOOP
    size := size * 256 + get_byte(data, value_at + i);
  END LOOP;
  RETURN overlay(data PLACING encoded FROM value_at + 1 FOR 1 + width + size);
END $function$;

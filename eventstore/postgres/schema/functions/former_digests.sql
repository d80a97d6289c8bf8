-- The digests that version 17 may have stored for a definition: of this text, or of the text before a restore. A restore
-- moves the cast of a varchar list into the list, and merges a leading BETWEEN with the conditions after it.
CREATE OR REPLACE FUNCTION {schema}.former_digests(definition text)
 RETURNS SETOF text
 LANGUAGE plpgsql
 IMMUTABLE
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
DECLARE
  element text := '\(((?:''(?:[^'']|'''')*''|NULL)::character varying)\)::text';
  operand text := '(?:[^()]|\((?:[^()]|\((?:[^()]|\([^()]*\))*\))*\))*';
  uncast  text := definition;
  list    text;
BEGIN
  FOR list IN SELECT m[1] FROM regexp_matches(definition, format('(ARRAY\[%1$s(?:, %1$s)*\])', element), 'g') m LOOP
    uncast := replace(uncast, list, '(' || regexp_replace(list, element, '\1', 'g') || ')::text[]');
  END LOOP;
  RETURN QUERY
  SELECT DISTINCT left(encode(sha256(convert_to(spelling, 'UTF8')), 'hex'), 16)
    FROM unnest(ARRAY[definition, uncast]) d,
         regexp_replace(d, format('\((\(%1$s >= %1$s\) AND \(%1$s <= %1$s\)) AND ', operand), '((\1) AND ', 'g') inside,
         regexp_replace(inside, format('\((\(%1$s < %1$s\) OR \(%1$s > %1$s\)) OR ', operand), '((\1) OR ', 'g') outside,
         unnest(ARRAY[d, inside, outside]) spelling;
END $function$;

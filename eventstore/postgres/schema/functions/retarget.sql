-- Replaces the names of a table and its storage in deparsed SQL.
CREATE OR REPLACE FUNCTION {schema}.retarget(sql text, rel regclass, storage text, new_rel text, new_storage text)
 RETURNS text
 LANGUAGE plpgsql
 STABLE
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
DECLARE
  names text[] := array_remove(ARRAY[rel::text, quote_ident(storage)], NULL);
BEGIN
  FOR i IN 1 .. cardinality(names) LOOP
    sql := regexp_replace(sql, '(?<![\w$"])' || regexp_replace(names[i], '\W', '\\\&', 'g') || '(?![\w$"])', chr(i), 'g');
  END LOOP;
  RETURN replace(replace(sql, chr(1), new_rel), chr(2), coalesce(new_storage, ''));
END $function$;

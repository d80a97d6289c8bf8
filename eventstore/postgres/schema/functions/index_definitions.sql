-- The definitions of a table's indexes. by_hand: neither Setup nor Daybook made it.
CREATE OR REPLACE FUNCTION {schema}.index_definitions(rel regclass)
 RETURNS TABLE(definition text, by_hand boolean)
 LANGUAGE sql
 STABLE
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
  SELECT concat('CREATE ', CASE WHEN indisunique THEN 'UNIQUE ' END, 'INDEX ON ', chr(1), substring(pg_get_indexdef(indexrelid) FROM ' USING .*')),
         NOT indisprimary AND obj_description(indexrelid, 'pg_class') IS DISTINCT FROM 'daybook'
    FROM pg_index WHERE indrelid = rel AND indisvalid
$function$;

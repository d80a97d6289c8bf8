-- Creates on dst the indexes that were added to src by hand, unless their columns no longer fit. Indexes that belong to a
-- projection's definition have the comment 'daybook'.
CREATE OR REPLACE FUNCTION {schema}.copy_indexes(src regclass, dst regclass)
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
DECLARE
  lacking text;
BEGIN
  FOR lacking IN SELECT definition FROM {schema}.index_definitions(src) WHERE by_hand
                 EXCEPT SELECT definition FROM {schema}.index_definitions(dst) LOOP
    CONTINUE WHEN {schema}.reprint(dst, NULL, lacking, src) IN (SELECT {schema}.reprint(dst, NULL, definition, src) FROM {schema}.index_definitions(dst));
    BEGIN
      EXECUTE replace(lacking, chr(1), dst::text);
    EXCEPTION WHEN undefined_column OR undefined_function OR undefined_object OR datatype_mismatch THEN
      RAISE WARNING 'daybook: the index% does not fit % and was not copied', split_part(lacking, chr(1), 2), dst;
    END;
  END LOOP;
END $function$;

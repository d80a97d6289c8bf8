-- Returns an SQL expression that a column is likely to accept, and that says nothing about any row.
CREATE OR REPLACE FUNCTION {schema}.placeholder_value(col pg_attribute)
 RETURNS text
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
DECLARE
  rule    CONSTANT text := (SELECT min(pg_get_constraintdef(oid)) FROM pg_constraint WHERE conrelid = col.attrelid AND contype = 'c' AND conkey = ARRAY[col.attnum]);
  bound   CONSTANT text := (SELECT substring(pg_get_expr(relpartbound, oid) FROM $r$(?:FROM|IN) \('?([^',)]*)$r$) FROM pg_class WHERE oid = col.attrelid);
  literal text;
  value   text;
BEGIN
  FOREACH literal IN ARRAY array_remove(ARRAY[
    substring(rule FROM $r$= ANY \(+ARRAY\['([^']*)'$r$), CASE WHEN rule IS NOT NULL THEN '1' END, bound,
    (SELECT min(enumlabel::text) FROM pg_enum WHERE enumtypid = col.atttypid),
    '', '1', '{}', 'epoch', '00:00', repeat('0', 32), 'empty', '0.0.0.0', '(0,0)'], NULL)
  LOOP
    value := format('%L::%s', literal, format_type(col.atttypid, col.atttypmod));
    BEGIN
      EXECUTE 'SELECT ' || value;
      RETURN value;
    EXCEPTION WHEN data_exception OR check_violation OR syntax_error THEN NULL;
    END;
  END LOOP;
  RETURN 'NULL';
END $function$;

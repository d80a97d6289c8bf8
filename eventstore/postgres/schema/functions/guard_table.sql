-- Attaches refuse_truncate to rel, a table of the projection base, if the caller may. It takes no lock if rel has it.
CREATE OR REPLACE FUNCTION {schema}.guard_table(rel regclass, base text)
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
BEGIN
  IF has_table_privilege(rel, 'TRIGGER') AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = rel AND tgname = 'daybook_truncate') THEN
    EXECUTE format('CREATE OR REPLACE TRIGGER daybook_truncate BEFORE TRUNCATE ON %s EXECUTE FUNCTION {schema}.refuse_truncate(%L)', rel, base);
  END IF;
END $function$;

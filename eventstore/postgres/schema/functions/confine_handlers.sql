-- Keeps a projection's handlers from changing other rows than those of the tenant in the setting daybook.handling.
-- A policy would not apply to workers that own the table.
CREATE OR REPLACE FUNCTION {schema}.confine_handlers(rel regclass)
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET lock_timeout TO '200ms'
AS $function$
BEGIN
  IF EXISTS (SELECT FROM pg_trigger WHERE tgrelid = rel AND tgname = 'daybook_tenant') OR pg_partition_root(rel) <> rel THEN RETURN; END IF;
  EXECUTE format($t$CREATE TRIGGER daybook_tenant AFTER UPDATE OR DELETE ON %s FOR EACH ROW
    WHEN (OLD.tenant::text <> nullif(current_setting('daybook.handling', true), '')) EXECUTE FUNCTION {schema}.refuse_other_tenant()$t$, rel);
END $function$;

-- Drops a mirror's triggers from the tables that the caller owns, and reports whether that were all.
CREATE OR REPLACE FUNCTION {schema}.detach_mirror(name text)
 RETURNS boolean
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
DECLARE
  g    record;
  done boolean := true;
BEGIN
  FOR g IN SELECT t.tgname, c.oid::regclass AS rel, pg_has_role(c.relowner, 'USAGE') AS owned FROM pg_trigger t JOIN pg_class c ON c.oid = t.tgrelid
            WHERE t.tgfoid = '{schema}.mark_changes'::regproc AND left(t.tgname, -7) = 'daybook_' || name LOOP
    IF g.owned THEN
      EXECUTE format('DROP TRIGGER %I ON %s', g.tgname, g.rel);
    END IF;
    done := done AND g.owned;
  END LOOP;
  RETURN done;
END $function$;

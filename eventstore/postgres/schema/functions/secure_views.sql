-- Secures the existing SQL views that the caller owns. It takes no lock if there is nothing to do. It skips a busy view
-- whose table has no row-level security; the next call or switch adds its guard.
CREATE OR REPLACE FUNCTION {schema}.secure_views()
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET lock_timeout TO '200ms'
AS $function$
DECLARE
  v     record;
  query text;
BEGIN
  FOR v IN SELECT s.*, c.relname, c.relowner, n.nspname FROM {schema}.sql_views() s
             JOIN pg_class c ON c.oid = s.reader JOIN pg_namespace n ON n.oid = c.relnamespace
            WHERE (s.bypasses OR NOT s.guarded) AND pg_has_role(c.relowner, 'USAGE') AND has_schema_privilege(n.oid, 'USAGE')
              AND {schema}.is_generated(s.reader, s.source, s.source)  -- a view that was rewritten by hand stays as it is
            ORDER BY s.bypasses DESC LOOP
    FOR attempt IN 1 .. 100 LOOP
      BEGIN
        -- This locks the view against a switch. LOCK TABLE would also lock everything that the view reads.
        EXECUTE format('ALTER VIEW %s OWNER TO %s', v.reader, v.relowner::regrole);
        SELECT w.replace || rtrim(pg_get_viewdef(w.reader), ';') INTO query FROM {schema}.views_on(v.source) w WHERE w.reader = v.reader;
        EXIT WHEN NOT FOUND;
        IF query !~ 'require_row_security' AND has_schema_privilege(v.nspname, 'CREATE') THEN
          EXECUTE format('%s %s {schema}.require_row_security(%L, %L, %L)', query, CASE WHEN query ~ 'require_complete' THEN 'AND' ELSE 'WHERE' END, v.source, v.nspname, v.relname);
        END IF;
        PERFORM {schema}.obey_row_security(v.reader, v.source);
        EXIT;
      EXCEPTION WHEN lock_not_available THEN
        EXIT WHEN NOT v.bypasses;
        IF attempt = 100 THEN RAISE; END IF;
        PERFORM pg_sleep(0.2);
      WHEN insufficient_privilege THEN
        EXIT;
      END;
    END LOOP;
  END LOOP;
END $function$;

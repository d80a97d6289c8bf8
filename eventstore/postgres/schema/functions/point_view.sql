-- Makes home.plain a view of query. Its owner, options, attachments and dependent views are preserved. It fails, naming
-- the dependent, if one does not fit the new columns. A table of that name is renamed to plain$old.
CREATE OR REPLACE FUNCTION {schema}.point_view(home text, plain text, query text)
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
DECLARE
  target     text := format('%I.%I', home, plain);
  former     pg_class := (SELECT c FROM pg_class c WHERE c.oid = to_regclass(target));
  options    text := CASE former.relkind WHEN 'v' THEN 'WITH (' || array_to_string(former.reloptions, ',') || ')' END;
  readers    text[];
  statements text[];
  a          record;
BEGIN
  BEGIN
    EXECUTE format('CREATE OR REPLACE VIEW %s %s AS %s', target, options, query);
    RETURN;
  EXCEPTION WHEN invalid_table_definition OR wrong_object_type THEN
    NULL;  -- columns were removed or changed, or it is a table
  END;
  IF former.relkind = 'v' THEN
    PERFORM {schema}.refuse_dependents(former.oid, NULL, 'whose columns change');
  END IF;
  -- These definitions are read before the rename, so they name the new view.
  SELECT array_agg(v.reader::text), array_agg(v.replace || pg_get_viewdef(v.reader)) INTO readers, statements FROM {schema}.views_on(former.oid) v;
  SELECT min(r.ev_class::regclass::text) AS name INTO a FROM pg_depend d JOIN pg_rewrite r ON d.classid = r.tableoid AND r.oid = d.objid
   WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid = former.oid AND (SELECT relkind FROM pg_class WHERE oid = r.ev_class) = 'm';
  IF a.name IS NOT NULL THEN
    RAISE EXCEPTION 'daybook: materialized view % depends on %, which is replaced: drop it, and create it again after the switch', a.name, target;
  END IF;
  EXECUTE format('ALTER TABLE %s RENAME TO %I', target, plain || CASE former.relkind WHEN 'v' THEN '$tmp' ELSE '$old' END);
  EXECUTE format('CREATE VIEW %s %s AS %s', target, options, query);
  FOR a IN SELECT * FROM {schema}.attachments(target::regclass, NULL, target::regclass, NULL) WHERE NOT needed LOOP
    EXECUTE a.undo;  -- default privileges, which may have been revoked on the former view
  END LOOP;
  IF former.relkind = 'v' THEN
    EXECUTE format('ALTER VIEW %s OWNER TO %s', target, former.relowner::regrole);
  END IF;
  FOR a IN SELECT * FROM {schema}.attachments(former.oid, NULL, target::regclass, NULL) WHERE former.relkind = 'v' OR kind = 'grant' LOOP
    PERFORM {schema}.follow(a.make, format('%s %s on %s cannot follow its new columns', a.kind, a.name, target), 'change or drop it');
  END LOOP;
  FOR i IN 1 .. coalesce(cardinality(readers), 0) LOOP
    PERFORM {schema}.follow(statements[i], format('%s depends on %s and cannot follow its new columns', readers[i], target), 'change or drop it');
  END LOOP;
  IF former.relkind = 'v' THEN
    PERFORM {schema}.follow(format('DROP VIEW %s', former.oid::regclass),
      format('%s cannot be replaced, because of %s', target,
        (SELECT string_agg(DISTINCT pg_describe_object(classid, objid, 0), ', ') FROM pg_depend WHERE deptype = 'n' AND refobjid IN (former.oid, former.reltype))),
      'drop it, and create it again after the switch');
  END IF;
END $function$;

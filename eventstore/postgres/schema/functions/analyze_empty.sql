-- ANALYZE keeps the old statistics of an empty table. This runs the statement analysis while rel has one placeholder
-- row, which no other transaction and no trigger sees. It reports whether that has worked.
CREATE OR REPLACE FUNCTION {schema}.analyze_empty(rel regclass, analysis text)
 RETURNS boolean
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET lock_timeout TO '200ms'
AS $function$
DECLARE
  leaf      CONSTANT regclass := coalesce((SELECT min(relid::oid) FROM pg_partition_tree(rel) WHERE isleaf), rel::oid);
  t         CONSTANT pg_class := (SELECT c FROM pg_class c WHERE c.oid = leaf);
  disabling text;
  enabling  text;
  literals  text[];
  names     name[];
  omitted   name;
BEGIN
  -- Constraints run with the rights of current_user, which erase_statistics must not lend to the table's owner.
  IF t.relkind <> 'r' OR t.relhasrules OR current_user <> session_user AND NOT pg_has_role(t.relowner, current_user, 'USAGE') THEN
    RETURN false;
  END IF;
  -- Subscribers would receive the row.
  PERFORM FROM pg_publication_tables p JOIN pg_namespace n ON n.nspname = p.schemaname JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = p.tablename
    WHERE c.oid = leaf OR c.oid IN (SELECT relid FROM pg_partition_ancestors(leaf));
  IF FOUND THEN RETURN false; END IF;

  SELECT string_agg(format('DISABLE TRIGGER %I', tgname), ', '),
         string_agg(format('ENABLE %s TRIGGER %I', CASE tgenabled WHEN 'A' THEN 'ALWAYS' END, tgname), ', ')
    INTO disabling, enabling FROM pg_trigger WHERE tgrelid = leaf AND NOT tgisinternal AND tgenabled IN ('O', 'A') AND tgtype & 12 <> 0; -- INSERT or DELETE
  SELECT array_agg(a.attname), array_agg({schema}.placeholder_value(a)) INTO names, literals
    FROM pg_attribute a WHERE a.attrelid = leaf AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = '';
  IF disabling IS NOT NULL THEN
    IF t.relpages > 3000 THEN RETURN false; END IF; -- writers wait from here on, so a vacuum must shrink the table first
    EXECUTE format('ALTER TABLE %s %s', leaf, disabling);
  END IF;
  -- A constraint may allow only one of two columns.
  FOREACH omitted IN ARRAY ''::name || ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = leaf AND attname = ANY (names) AND NOT attnotnull ORDER BY attnum) LOOP
    BEGIN
      EXECUTE (SELECT format('INSERT INTO %s (%s) OVERRIDING SYSTEM VALUE VALUES (%s)', leaf, string_agg(quote_ident(n), ', '),
                             string_agg(CASE n WHEN omitted THEN 'NULL' ELSE l END, ', ')) FROM unnest(names, literals) x(n, l))
           || ' RETURNING {schema}.sample_placeholder($1, $2, ctid)' USING analysis, leaf;
      EXIT;
    EXCEPTION WHEN check_violation THEN NULL;
    END;
  END LOOP;
  IF enabling IS NOT NULL THEN
    SET CONSTRAINTS ALL IMMEDIATE; -- ALTER TABLE refuses a table with deferred checks
    EXECUTE format('ALTER TABLE %s %s', leaf, enabling);
  END IF;
  RETURN (SELECT reltuples > 0 FROM pg_class WHERE oid = rel);
END $function$;

-- Returns a definition as this server prints it after parsing it. It makes the object on an empty copy of rel, and rolls
-- that back. A definition without expressions, or one that no longer fits the table, is returned unchanged.
--
-- The owners of rel and of its storage can write any definition. It therefore runs only if they have the rights of the
-- caller, or those of the owner of the table trusted.
CREATE OR REPLACE FUNCTION {schema}.reprint(rel regclass, storage text, definition text, trusted regclass, rounds integer DEFAULT 3)
 RETURNS text
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
 SET "DateStyle" TO 'ISO, MDY'
 SET "IntervalStyle" TO 'postgres'
 SET extra_float_digits TO '1'
 SET quote_all_identifiers TO 'off'
AS $function$
DECLARE
  t            pg_class := (SELECT c FROM pg_class c WHERE c.oid = rel);
  spare        text := 'daybook$' || pg_backend_pid();
  copy_storage text := CASE t.relname WHEN storage THEN spare ELSE storage END;
  copy         text := format('%s.%I', t.relnamespace::regnamespace, spare);
  add          text := 'ALTER TABLE ' || chr(1) || ' ADD ';
  checked      text[] := regexp_match(definition, '^(' || add || '(?:CONSTRAINT (?:(?:"[^"]*")+|\S+) )?)((?:CHECK|EXCLUDE) .*)$');
  filtered     text[] := regexp_match(definition, '^(ALTER PUBLICATION [^\x01]*\x01 (?:\([^()]*\) )?WHERE )(.*)$');
  indexed      text := substring(definition FROM '^CREATE (?:UNIQUE )?INDEX ON \x01');
  statement    text := coalesce(add || checked[2], add || 'CHECK ' || filtered[2], substring(definition FROM '^CREATE .*'));
  printed      text;
BEGIN
  IF statement IS NULL OR rounds = 0 OR EXISTS (
       SELECT FROM pg_namespace n, pg_class c, unnest(ARRAY[t.relowner, CASE n.nspname WHEN storage THEN n.nspowner END]) author
        WHERE n.oid = t.relnamespace AND c.oid = trusted AND NOT pg_has_role(author, c.relowner, 'USAGE') AND NOT pg_has_role(author, current_user, 'USAGE')) THEN
    RETURN definition;
  END IF;
  BEGIN
    -- A subquery refers to the row by the table's name, which the copy can keep only in another schema.
    IF t.relname IS DISTINCT FROM storage AND has_database_privilege(current_database(), 'CREATE') THEN
      EXECUTE format('CREATE SCHEMA %I', spare);
      copy := format('%I.%I', spare, t.relname);
    END IF;
    EXECUTE format('CREATE TABLE %s (LIKE %s)', copy, rel);
    EXECUTE {schema}.retarget(statement, NULL, NULL, copy, quote_ident(copy_storage));
    SELECT CASE WHEN filtered IS NULL THEN checked[1] || body ELSE filtered[1] || substr(body, length('CHECK ') + 1) END INTO printed
      FROM pg_constraint k, {schema}.retarget(pg_get_constraintdef(k.oid), k.conrelid, copy_storage, chr(1), chr(2)) body
     WHERE k.conrelid = copy::regclass AND k.contype IN ('c', 'x')
    UNION ALL
    SELECT d FROM {schema}.index_definitions(copy::regclass) i(d) WHERE indexed IS NOT NULL
    UNION ALL
    SELECT a.definition FROM {schema}.attachments(copy::regclass, copy_storage, copy::regclass, copy_storage) a WHERE a.kind IN ('policy', 'trigger', 'rule');
    RAISE EXCEPTION 'roll back';
  EXCEPTION WHEN lock_not_available OR transaction_rollback OR insufficient_resources OR system_error THEN
    RAISE;
  WHEN OTHERS THEN
    NULL;
  END;
  RETURN CASE WHEN printed <> definition THEN {schema}.reprint(rel, storage, printed, trusted, rounds - 1) ELSE definition END;
END $function$;

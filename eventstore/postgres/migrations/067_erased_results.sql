-- Earlier releases have stored the result of a queued command without encryption if its personal fields stood behind an
-- interface, and after 10,000 other values. An erasure removes these results.
--
-- Serves programs from version 55 on.

ALTER TABLE {schema}.erasures ADD results_erased boolean;  -- NULL until erase_results has run

-- Whether data may hold an unencrypted JSON result with 10,000 values, one of whose fields has one of the IDs. Each ID
-- has the form that erase_results gives it. Such a result has more than 4,096 bytes, unless JSON omits most of its values.
CREATE FUNCTION {schema}.names_subject(data bytea, tenant text, ids text[]) RETURNS boolean
LANGUAGE sql IMMUTABLE SET standard_conforming_strings = on AS $$
  SELECT CASE WHEN position('\301DBPRIV'::bytea IN data) > 0 THEN false ELSE EXISTS (
    SELECT unnest(ids) INTERSECT SELECT tenant || '/' || ltrim(m[1], '"') FROM regexp_matches(encode(data, 'escape'), '":("[^"]*|[-.0-9]+)', 'g') m) END
$$;

-- Removes the large unencrypted results that name a forgotten subject, when its erasure lists the tables whose statistics
-- it renews. As a trigger, this also covers the erasures of older programs.
CREATE FUNCTION {schema}.erase_results() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_custom_plan
SET standard_conforming_strings = on AS $$
DECLARE
  large       CONSTANT int := 4096;
  json_type   CONSTANT bytea := 'application/json';
  has_tenants boolean;
  listed      text[];
  ids         text[];
  owners      text[];  -- the tenants whose rows are read by index, or NULL for all rows; see erase_all_copies
  owner       text;
  names       text[];
BEGIN
  listed := ARRAY(SELECT subject FROM new_rows WHERE statistics_due <> '{}' AND results_erased IS NULL
                  UNION (SELECT subject FROM new_rows WHERE statistics_due <> '{}' INTERSECT SELECT subject FROM old_rows WHERE statistics_due IS NULL));
  IF listed = '{}' THEN RETURN NULL; END IF;
  UPDATE {schema}.erasures SET results_erased = true WHERE subject = ANY (listed);

  -- An ID is its tenant, a slash, and the subject as Go writes it in JSON, up to the first quotation mark.
  has_tenants := (SELECT s.tenants FROM {schema}.store s);
  SELECT array_agg(t.tenant || '/' || split_part(encode(convert_to(j.quoted, 'UTF8'), 'escape'), '"', 2)),
         CASE WHEN has_tenants AND count(DISTINCT t.tenant) <= 16 THEN array_agg(DISTINCT t.tenant) END
    INTO ids, owners
    FROM {schema}.subject_keys k,
         LATERAL (SELECT CASE WHEN has_tenants THEN split_part(k.subject, '/', 1) ELSE '' END AS tenant,
                         CASE WHEN has_tenants THEN substr(k.subject, strpos(k.subject, '/') + 1) ELSE k.subject END AS short) t,
         LATERAL (SELECT replace(replace(replace(to_json(t.short)::text, '<', '\u003c'), '>', '\u003e'), '&', '\u0026') AS quoted) j
   WHERE k.subject = ANY (listed) AND k.erasure IS NOT NULL;
  IF ids IS NULL THEN RETURN NULL; END IF;
  names := {schema}.stored_sagas();

  FOREACH owner IN ARRAY coalesce(owners, '{NULL}') LOOP
    UPDATE {schema}.operations o SET result = '', content_type = '', revision = o.revision + 1
     WHERE (owner IS NULL OR o.scope >= owner || '/' AND o.scope < owner || '0')
       AND CASE WHEN length(o.result) > large AND o.content_type = 'application/json'
                THEN {schema}.names_subject(o.result, CASE WHEN has_tenants THEN split_part(o.scope, '/', 1) ELSE '' END, ids) END;
    UPDATE {schema}.outbox o SET data = {schema}.without_result(o.data)
     WHERE o.data IS NOT NULL AND (owner IS NULL OR o.tenant IN ('', owner))
       AND CASE WHEN o.type = 'daybook.command.reply' AND length(o.data) > large
                THEN position(json_type IN o.data) > 0 AND {schema}.names_subject(o.data, CASE WHEN has_tenants THEN o.tenant ELSE '' END, ids) END;
    UPDATE {schema}.saga_inputs i
       SET body = {schema}.redacted_input({schema}.redacted_input(i.body, 'result', decode('c400', 'hex')), 'content_type', decode('a0', 'hex'))
     WHERE (owner IS NULL OR i.saga = ANY (names) AND i.key >= owner || '/' AND i.key < owner || '0')
       AND CASE WHEN i.kind = 'reply' AND length(i.body) > large
                THEN position(json_type IN i.body) > 0
                 AND {schema}.names_subject(i.body, CASE WHEN has_tenants THEN split_part(i.key, '/', 1) ELSE '' END, ids) END;
  END LOOP;
  UPDATE {schema}.held h SET data = {schema}.without_result(h.data)
   WHERE CASE WHEN h.type = 'daybook.command.reply' AND length(h.data) > large
              THEN position(json_type IN h.data) > 0 AND {schema}.names_subject(h.data, CASE WHEN has_tenants THEN h.tenant ELSE '' END, ids) END;
  UPDATE {schema}.letters l SET data = {schema}.without_result(l.data), errors = '{[erased]}', first_errors = '{[erased]}'
   WHERE CASE WHEN l.type = 'daybook.command.reply' AND length(l.data) > large
              THEN position(json_type IN l.data) > 0 AND {schema}.names_subject(l.data, CASE WHEN has_tenants THEN l.tenant ELSE '' END, ids) END;
  RETURN NULL;
END $$;
CREATE TRIGGER erase_results AFTER UPDATE ON {schema}.erasures REFERENCING OLD TABLE AS old_rows NEW TABLE AS new_rows
  FOR EACH STATEMENT EXECUTE FUNCTION {schema}.erase_results();

REVOKE ALL ON FUNCTION {schema}.erase_results() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION {schema}.names_subject(bytea, text, text[]) TO PUBLIC;

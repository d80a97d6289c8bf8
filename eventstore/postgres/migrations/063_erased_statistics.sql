-- An erasure renews the planner's statistics, which hold sampled values of the rows that it has cleaned. With
-- tenants, it also finds the queued commands of a stream.
--
-- Serves programs from version 55 on.

ALTER TABLE {schema}.erasures
  ADD statistics_due  text[],  -- the tables whose statistics it has yet to renew; NULL until they are listed
  ADD statistics_kept text[];  -- the tables whose statistics it could not renew
ALTER TABLE {schema}.projection_versions
  ADD forgets_in text[];  -- the tables that its OnForget has written

-- Whether statistics hold sampled values of the columns of rel. Without columns, it asks for all, and for the indexes
-- and statistics objects of rel. The result is NULL if rel may have statistics that the caller cannot see.
CREATE FUNCTION {schema}.has_samples(rel regclass, columns text[]) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET jit = off AS $$
DECLARE
  t record;
BEGIN
  IF row_security_active(rel) OR NOT has_table_privilege(rel, 'SELECT') THEN
    RETURN (SELECT false FROM pg_class WHERE oid = rel AND reltuples < 0);
  END IF;
  FOR t IN SELECT c.oid, n.nspname, c.relname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
            WHERE c.oid = ANY (rel::oid || ARRAY(SELECT indexrelid FROM pg_index WHERE indrelid = rel AND indexprs IS NOT NULL AND columns IS NULL)) LOOP
    -- Before PostgreSQL 17, pg_stats does not show the bounds of ranges.
    PERFORM FROM pg_stats s WHERE s.schemaname = t.nspname AND s.tablename = t.relname AND (columns IS NULL OR s.attname = ANY (columns))
        AND (num_nonnulls(s.most_common_vals, s.histogram_bounds, s.most_common_elems) > 0 OR (
             SELECT y.typcategory = 'R' FROM pg_attribute a JOIN pg_type y ON y.oid = a.atttypid WHERE a.attrelid = t.oid AND a.attname = s.attname));
    IF NOT FOUND AND columns IS NULL AND EXISTS (SELECT FROM pg_statistic_ext WHERE stxrelid = t.oid) THEN
      PERFORM FROM pg_stats_ext s WHERE s.schemaname = t.nspname AND s.tablename = t.relname
       UNION ALL SELECT FROM pg_stats_ext_exprs s WHERE s.schemaname = t.nspname AND s.tablename = t.relname AND s.null_frac IS NOT NULL;
    END IF;
    IF FOUND THEN RETURN true; END IF;
  END LOOP;
  RETURN false;
END $$;

-- Deletes the statistics that has_samples asks for, as far as the caller may. A superuser may delete all. From
-- PostgreSQL 18 on, the owner may delete all but those of statistics objects.
CREATE FUNCTION {schema}.clear_statistics(rel regclass, columns text[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  relations CONSTANT oid[] := rel::oid || ARRAY(SELECT indexrelid FROM pg_index WHERE indrelid = rel AND indexprs IS NOT NULL AND columns IS NULL);
BEGIN
  IF has_table_privilege('pg_statistic', 'DELETE') THEN
    DELETE FROM pg_statistic s WHERE s.starelid = ANY (relations)
       AND (columns IS NULL OR s.staattnum IN (SELECT attnum FROM pg_attribute WHERE attrelid = rel AND attname = ANY (columns)));
    DELETE FROM pg_statistic_ext_data WHERE columns IS NULL AND stxoid IN (SELECT oid FROM pg_statistic_ext WHERE stxrelid = rel);
  ELSIF current_setting('server_version_num')::int >= 180000 THEN
    PERFORM pg_clear_attribute_stats(n.nspname::text, c.relname::text, a.attname::text, inherited)
       FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace JOIN pg_attribute a ON a.attrelid = c.oid, unnest('{f, t}'::boolean[]) inherited
      WHERE c.oid = ANY (relations) AND a.attnum > 0 AND NOT a.attisdropped AND (columns IS NULL OR a.attname = ANY (columns));
  END IF;
END $$;

-- Returns an SQL expression that a column is likely to accept, and that says nothing about any row.
CREATE FUNCTION {schema}.placeholder_value(col pg_attribute) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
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
END $$;

-- Runs an ANALYZE statement, and deletes a row. The INSERT of that row calls it, because PostgreSQL checks no foreign
-- key of a row that is gone by the end of its statement.
CREATE FUNCTION {schema}.sample_placeholder(analysis text, rel regclass, place tid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  EXECUTE analysis;
  EXECUTE format('DELETE FROM ONLY %s WHERE ctid = $1 RETURNING ctid', rel) INTO STRICT place USING place;
END $$;

-- ANALYZE keeps the old statistics of an empty table. This runs the statement analysis while rel has one placeholder
-- row, which no other transaction and no trigger sees. It reports whether that has worked.
CREATE FUNCTION {schema}.analyze_empty(rel regclass, analysis text) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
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
END $$;

-- Replaces the statistics of the columns of rel, or of all, by those of its present rows. If rough is set, no plan
-- depends on the columns' values, and a small sample suffices. It returns NULL if the statistics hold no values, true
-- if it has replaced them, and false if some remain. Unless it returns NULL, the caller must commit at once.
CREATE FUNCTION {schema}.renew_statistics(rel regclass, columns text[], rough boolean) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '5s' SET client_min_messages = error AS $$
DECLARE
  t        CONSTANT pg_class := (SELECT c FROM pg_class c WHERE c.oid = rel);
  target   CONSTANT text := current_setting('default_statistics_target');
  sampled  text[] := columns;
  analysis text;
BEGIN
  IF t.oid IS NULL THEN RETURN NULL; END IF;
  IF NOT pg_has_role(t.relowner, 'USAGE') THEN -- ANALYZE would only warn
    RETURN CASE WHEN {schema}.has_samples(rel, columns) IS NOT FALSE THEN false END;
  END IF;
  -- With a list of columns, ANALYZE leaves out the expressions on them.
  IF columns IS NOT NULL AND EXISTS (
    SELECT FROM pg_depend d JOIN pg_attribute a ON a.attrelid = rel AND a.attnum = d.refobjsubid
     WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid = rel AND a.attname = ANY (columns)
       AND (d.classid = 'pg_statistic_ext'::regclass
         OR d.classid = 'pg_class'::regclass AND t.relkind = 'r' AND (SELECT indexprs IS NOT NULL FROM pg_index WHERE indexrelid = d.objid)))
  THEN
    sampled := NULL;
    rough := false;
  END IF;

  -- A running ANALYZE may have sampled the old rows. The lock waits for it, or makes autovacuum give way.
  EXECUTE format('LOCK TABLE ONLY %s IN SHARE UPDATE EXCLUSIVE MODE', rel);
  IF NOT {schema}.has_samples(rel, sampled) THEN
    RAISE SQLSTATE '02000'; -- releases the lock
  END IF;
  PERFORM {schema}.clear_statistics(rel, sampled);
  IF rough AND t.relkind = 'p' AND NOT {schema}.has_samples(rel, sampled) THEN RETURN true; END IF;

  analysis := concat('ANALYZE ', CASE WHEN t.relkind = 'p' AND current_setting('server_version_num')::int >= 180000 THEN 'ONLY ' END, rel,
                     (SELECT ' (' || string_agg(quote_ident(c), ', ') || ')' FROM unnest(sampled) c));
  IF rough THEN
    PERFORM set_config('default_statistics_target', CASE t.relkind WHEN 'p' THEN '1' ELSE '10' END, true);
    EXECUTE analysis;
    PERFORM set_config('default_statistics_target', target, true);
  END IF;
  IF NOT rough OR (SELECT reltuples <= 0 FROM pg_class WHERE oid = rel) THEN
    EXECUTE analysis;
  END IF;
  IF (SELECT reltuples <= 0 FROM pg_class WHERE oid = rel) AND {schema}.has_samples(rel, sampled) IS NOT FALSE THEN
    IF NOT {schema}.analyze_empty(rel, analysis) THEN RETURN false; END IF;
  END IF;

  -- ANALYZE skips whatever has a statistics target of 0, and a partial index without sampled rows.
  RETURN {schema}.has_samples(rel, ARRAY(
           SELECT attname::text FROM pg_attribute WHERE attrelid = rel AND attstattarget = 0 AND (sampled IS NULL OR attname = ANY (sampled)))) IS NOT TRUE
     AND NOT EXISTS (
           SELECT FROM pg_index i JOIN pg_class x ON x.oid = i.indexrelid
            WHERE columns IS NULL AND i.indrelid = rel AND CASE WHEN i.indrelid = rel AND i.indexprs IS NOT NULL THEN {schema}.has_samples(x.oid, ARRAY(
                  SELECT attname::text FROM pg_attribute WHERE attrelid = x.oid AND (attstattarget = 0 OR x.reltuples <= 0))) END)
     AND NOT EXISTS (
           SELECT FROM pg_statistic_ext x JOIN pg_stats_ext s ON s.statistics_name = x.stxname AND s.tablename = t.relname
            WHERE sampled IS NULL AND x.stxrelid = rel AND (x.stxstattarget = 0 OR EXISTS (
                  SELECT FROM pg_attribute WHERE attrelid = rel AND attnum = ANY (x.stxkeys) AND attstattarget = 0)));
EXCEPTION
  WHEN SQLSTATE '02000' THEN RETURN NULL;
  WHEN OTHERS THEN -- the message can quote a row
    RAISE LOG 'daybook: the statistics of % were not renewed: SQLSTATE %', rel, SQLSTATE;
    RETURN false;
END $$;

-- Calls renew_statistics as the store's owner, for a table of the store or one whose rows the session's role may change.
CREATE FUNCTION {schema}.erase_statistics(rel regclass, columns text[], rough boolean) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  PERFORM FROM pg_class c, pg_class own
    WHERE c.oid = coalesce(pg_partition_root(rel), rel) AND own.oid = '{schema}.erasures'::regclass AND c.relnamespace <> 'pg_catalog'::regnamespace
      AND (c.relnamespace = own.relnamespace
        OR has_table_privilege(coalesce(nullif(current_setting('role'), 'none')::name, session_user), c.oid, 'UPDATE, DELETE'));
  IF FOUND THEN RETURN {schema}.renew_statistics(rel, columns, rough); END IF;
  RETURN CASE WHEN {schema}.has_samples(rel, columns) IS NOT FALSE THEN false END;
END $$;

-- The column outside for an update of a completed erasure. If that has noted no search index, the age of its row shows
-- whether an earlier release has overlooked one. An update changes that age, so this notes a file that no index has.
CREATE FUNCTION {schema}.with_clean_indexes(outside text[], projections text[]) RETURNS text[] LANGUAGE sql IMMUTABLE STRICT AS $$
  SELECT CASE WHEN projections = '{}' THEN outside ELSE array_remove(outside, 'index 0') || 'index 0'::text END
$$;

-- Makes the statistics of a completed erasure due again, because an OnForget that was deployed later has cleaned rows.
CREATE FUNCTION {schema}.repeat_statistics(p_subject text) RETURNS void LANGUAGE sql AS $$
  UPDATE {schema}.erasures SET statistics_due = NULL, outside = {schema}.with_clean_indexes(outside, projections)
   WHERE subject = p_subject AND completed_at IS NOT NULL AND statistics_due IS NOT NULL
$$;

GRANT EXECUTE ON FUNCTION {schema}.with_clean_indexes(text[], text[]), {schema}.repeat_statistics(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION {schema}.has_samples(regclass, text[]), {schema}.clear_statistics(regclass, text[]), {schema}.placeholder_value(pg_attribute),
  {schema}.sample_placeholder(text, regclass, tid), {schema}.analyze_empty(regclass, text), {schema}.renew_statistics(regclass, text[], boolean) TO PUBLIC;
REVOKE EXECUTE ON FUNCTION {schema}.erase_statistics(regclass, text[], boolean) FROM PUBLIC;

-- A role that may erase copies may also renew their statistics.
DO $$
DECLARE
  role text;
BEGIN
  FOR role IN SELECT x.grantee::regrole::text FROM pg_proc p, aclexplode(p.proacl) x
               WHERE p.oid = '{schema}.erase_all_copies(text[])'::regprocedure AND x.grantee NOT IN (0, p.proowner) LOOP
    EXECUTE 'GRANT EXECUTE ON FUNCTION {schema}.erase_statistics(regclass, text[], boolean) TO ' || role;
    EXECUTE 'GRANT UPDATE (statistics_due, statistics_kept) ON {schema}.erasures TO ' || role;
  END LOOP;
END $$;

-- Removes a batch of a tenant's 'copies' or 'streams', and reports whether that part is done. The part 'texts' redacts the
-- tables that all tenants share, 'state' records the result, and 'end' does both.
-- Streams shrink from their end, so the store is consistent after every batch.
CREATE OR REPLACE FUNCTION {schema}.remove_tenant(p_stream text, p_part text)
 RETURNS boolean
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_custom_plan'
AS $function$
<<removing>>
DECLARE
  most     CONSTANT int := 10000;
  owner    CONSTANT text := split_part(p_stream, ' ', 2);
  mention  CONSTANT text := owner || '/';
  no_id    CONSTANT uuid := repeat('0', 32);
  top      CONSTANT bigint := {schema}.log_end(0);
  done     boolean := true;
  category text;
  batch    text[] := '{}';
  gone     bigint[];
  place    record;
  n        bigint;
BEGIN
  PERFORM FROM {schema}.tenants t, {schema}.erasures e
    WHERE t.name = owner AND t.state IN ('deleting', 'left') AND e.subject = {schema}.deletion_subject(p_stream) AND e.completed_at IS NULL FOR SHARE OF t;
  IF NOT FOUND THEN RAISE 'tenant % is not being deleted: use `daybook tenant delete`', quote_literal(owner); END IF;

  -- Waiting commands are removed in small batches of their own, because all dispatchers wait for the lock of their table.
  IF p_part = 'copies' AND (EXISTS (SELECT FROM {schema}.queued_commands q WHERE q.owner = removing.owner)
                         OR EXISTS (SELECT FROM {schema}.command_lanes l WHERE l.owner = removing.owner)) THEN
    PERFORM pg_advisory_xact_lock(hashtextextended('daybook queue ' || '{schema}.queued_commands'::regclass::oid, 0));
    DELETE FROM {schema}.queued_commands WHERE position = ANY (ARRAY(
      SELECT q.position FROM {schema}.queued_commands q WHERE q.owner = removing.owner LIMIT most / 5));
    DELETE FROM {schema}.command_lanes l WHERE l.owner = removing.owner;
    RETURN false;

  ELSIF p_part = 'copies' THEN
    WITH messages AS (
      DELETE FROM {schema}.outbox o WHERE (o.first_position, o.topic) IN (
        SELECT x.first_position, x.topic FROM {schema}.outbox x WHERE x.topic <> 'commands' AND {schema}.tenant_of(x.key) = owner LIMIT most) RETURNING o.*)
    SELECT count(*) < most, array_agg(m.first_position) FILTER (WHERE m.data IS NOT NULL) INTO done, gone FROM messages m;
    FOR place IN VALUES ('outcomes', $s$scope >= $1 || '/' AND scope < $1 || '0'$s$),
      ('stream_snapshots', '{schema}.tenant_of(stream_id) = $1'), ('snapshots', '{schema}.tenant_of(stream_id) = $1')
    LOOP
      EXECUTE format('DELETE FROM {schema}.%1$I WHERE (tableoid, ctid) IN (SELECT tableoid, ctid FROM {schema}.%1$I WHERE %2$s LIMIT $2)',
        place.column1, place.column2) USING owner, most;
      GET DIAGNOSTICS n = ROW_COUNT;
      done := done AND n < most;
    END LOOP;
    -- Tokens and checkpoints may name the positions of messages too.
    INSERT INTO {schema}.deleted_events SELECT p, no_id, 'daybook_deletion-messages', '{}' FROM (
      SELECT unnest(gone) UNION ALL SELECT o.first_position FROM {schema}.outbox o WHERE done AND o.tenant = owner AND o.data IS NOT NULL) m(p) ON CONFLICT DO NOTHING;
    PERFORM {schema}.purge_tenant_sagas(owner), {schema}.purge_tenant_commands(owner) WHERE done;

  ELSIF p_part = 'streams' THEN
    -- The tenant's streams of one category are adjacent in the primary key.
    category := (SELECT split_part(min(s.stream_id), '-', 1) FROM {schema}.streams s);
    WHILE category IS NOT NULL AND cardinality(batch) < most / 10 LOOP
      batch := batch || ARRAY(SELECT s.stream_id FROM {schema}.streams s
        WHERE s.stream_id >= category || '-' || mention AND s.stream_id < category || '-' || owner || '0' ORDER BY 1 LIMIT most / 10 - cardinality(batch));
      category := (SELECT split_part(min(s.stream_id), '-', 1) FROM {schema}.streams s WHERE s.stream_id >= category || '.');
    END LOOP;
    gone := ARRAY(SELECT e.position FROM unnest(batch) s, LATERAL (
      SELECT x.position FROM {schema}.events x WHERE x.stream_id = s ORDER BY x.version DESC LIMIT most) e LIMIT most);
    PERFORM set_config('daybook.deleting_{tag}', '1', true);
    WITH removed AS (DELETE FROM {schema}.events e WHERE e.position = ANY (gone) RETURNING e.position, e.stream_id, e.version, e.type, e.headers),
    noted AS (
      INSERT INTO {schema}.deleted_events (position, id, stream_id, types)
      SELECT position, no_id, p_stream, type || string_to_array(split_part(split_part(encode(headers, 'escape'), '(' || type || '<', 2), ')', 1), ',') FROM removed)
    UPDATE {schema}.streams s SET version = r.version - 1
      FROM (SELECT stream_id, min(version) AS version FROM removed GROUP BY 1) r WHERE s.stream_id = r.stream_id AND r.version > 1;
    PERFORM set_config('daybook.deleting_{tag}', '', true), {schema}.require_history(); -- a detached table partition may hide events
    DELETE FROM {schema}.streams s WHERE s.stream_id = ANY (batch) AND NOT EXISTS (SELECT FROM {schema}.events e WHERE e.stream_id = s.stream_id);
    DELETE FROM {schema}.event_tags t WHERE t.position = ANY (gone);
    DELETE FROM {schema}.projection_pending p WHERE p.position = ANY (gone);
    UPDATE {schema}.erasures e SET events = e.events + cardinality(gone) WHERE e.subject = {schema}.deletion_subject(p_stream);
    done := batch = '{}';
  END IF;

  IF p_part = 'streams' AND done THEN
    -- This deletion takes over the tenant's own erasures.
    UPDATE {schema}.deleted_events d SET stream_id = p_stream, id = no_id WHERE {schema}.tenant_of(d.stream_id) = owner;
    WITH own AS (
      DELETE FROM {schema}.erasures e WHERE starts_with(e.subject, mention)
          OR starts_with(e.subject, {schema}.deletion_subject('')) AND {schema}.tenant_of(e.subject) = owner RETURNING e.subject)
    DELETE FROM {schema}.projection_erasures m WHERE m.subject IN (TABLE own);
    DELETE FROM {schema}.subject_keys k WHERE k.subject >= mention AND k.subject < owner || '0';
    IF FOUND THEN -- a number without a subject makes processes drop cached keys and states
      UPDATE {schema}.keyring r SET erasures = r.erasures + 1;
    END IF;
  ELSIF p_part IN ('texts', 'end') THEN
    UPDATE {schema}.consumers SET reason = '[erased]' WHERE state = 'stopped' OR strpos(reason, mention) > 0;
    UPDATE {schema}.projection_versions SET problem = {schema}.redacted(problem) WHERE problem ~ '^(blocked|inline|the switch failed): ';
    -- A report can quote any row, so an unfinished verification, or repair for another tenant, starts again. A rebuild has no report.
    WITH judged AS (
      SELECT c.id, c.scope = '' AND c.ended_at IS NULL AND (c.repair_key IS NULL OR k.foreign_key) AS restarts
        FROM {schema}.projection_checks c, LATERAL (
          SELECT EXISTS (SELECT FROM {schema}.tenants t WHERE t.name <> owner
                            AND t.name = CASE c.scope WHEN 'stream' THEN {schema}.tenant_of(c.repair_key) ELSE split_part(c.repair_key, '/', 1) END) AS foreign_key) k
       WHERE NOT (c.scope <> '' AND c.error IS NULL AND (k.foreign_key OR c.repair_key IS NULL))),
    restarted AS (
      UPDATE {schema}.projection_checks c SET report = NULL, done = 0, attempt = c.attempt + sign(c.attempt)::int, expires_at = '-infinity'
        FROM judged j WHERE j.id = c.id AND j.restarts AND c.ended_at IS NULL RETURNING c.id)
    UPDATE {schema}.projection_checks c SET report = NULL, repair_key = NULL, error = 'a tenant was deleted meanwhile: try again', ended_at = coalesce(c.ended_at, now())
      FROM judged j WHERE j.id = c.id AND j.id NOT IN (TABLE restarted);
    -- A job without a tenant can read the data of any.
    UPDATE {schema}.schedule_firings SET error = '[erased]' WHERE tenant = '' AND failures > 0 AND error NOT IN ('', '[erased]');
    UPDATE {schema}.timers SET error = '[erased]' WHERE tenant = '' AND error NOT IN ('', '[erased]');
    DELETE FROM {schema}.findings WHERE strpos(list::text, mention) > 0;
    UPDATE {schema}.tenants t SET secret = uuid_send(gen_random_uuid()) || uuid_send(gen_random_uuid()) WHERE t.name = owner;
  END IF;
  IF p_part IN ('state', 'end') THEN
    UPDATE {schema}.tenants t SET state = replace(t.state, 'deleting', 'deleted') WHERE t.name = owner;
  END IF;

  -- The tombstone keeps the end of the log from falling. It comes last, because it holds back readers until the commit.
  IF {schema}.log_end(0) < top THEN
    WITH head AS (
      INSERT INTO {schema}.streams (stream_id, version, partition, floor_position)
      SELECT s, 1, {schema}.partition_of(s, x.partitions), top FROM {schema}.store x, concat('daybook_deletion-', gen_random_uuid()) s RETURNING *)
    INSERT INTO {schema}.events (version, id, partition, stream_id, type, content_type, data)
    SELECT 1, gen_random_uuid(), partition, stream_id, 'daybook.deletion', 'application/json',
           convert_to(jsonb_build_object('streams', '[]'::jsonb, 'tenant', owner)::text, 'UTF8') FROM head;
  END IF;
  RETURN done;
END $function$;

-- The stored ID of an operation's stream. With tenants, operations.stream has the short ID, which callers see.
CREATE FUNCTION {schema}.operation_stream(scope text, stream text, has_tenants boolean) RETURNS text LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE WHEN has_tenants THEN regexp_replace(stream, '-', '-' || split_part(scope, '/', 1) || '/') ELSE stream END
$$;
GRANT EXECUTE ON FUNCTION {schema}.operation_stream(text, text, boolean) TO PUBLIC;

-- Removes the unencrypted copies that the store may hold of forgotten subjects' values: snapshots and error texts.
-- It runs as the owner, because workers cannot update outcomes or the outbox. Workers can write to erasures, so it checks
-- that the keys are destroyed and that the listed streams belong to the subjects.
--
-- The variables are constants to the planner. With an owner, each statement therefore reads that tenant's rows by index.
CREATE OR REPLACE FUNCTION {schema}.erase_all_copies(p_subjects text[])
 RETURNS void
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_custom_plan'
 SET standard_conforming_strings TO 'on'
AS $function$
<<erasing>>
DECLARE
  has_tenants CONSTANT boolean := (SELECT s.tenants FROM {schema}.store s);
  owners CONSTANT text[] := ARRAY(SELECT DISTINCT split_part(s, '/', 1) FROM unnest(p_subjects) s WHERE has_tenants ORDER BY 1);
  owner CONSTANT text := CASE cardinality(owners) WHEN 1 THEN owners[1] END;  -- NULL: all rows
  lo CONSTANT text := owner || '/';
  hi CONSTANT text := owner || '0';
  names text[];
  part record;
  span record;
  subjects text[];
  needles bytea[];
  numbers bigint[];
  valid_from bigint;
  refusals text[];
  mention text;
  timer_name text;
  own_streams text[];
  own_keys text[];
  own_commands text[];
  named_streams text[];
  envelope CONSTANT bytea := '\301DBPRIV';
  instance record;
BEGIN
  FOR instance IN
    SELECT s AS subject FROM unnest(p_subjects) s WHERE NOT EXISTS (
      SELECT FROM {schema}.erasures e JOIN {schema}.subject_keys k USING (subject) WHERE e.subject = s AND k.erasure IS NOT NULL
       AND (e.completed_at IS NULL OR has_tenants AND e.statistics_kept IS NULL))  -- before schema 63, it has missed queued commands
  LOOP
    RAISE 'subject % is not being forgotten: use `daybook forget`', quote_literal(instance.subject);
  END LOOP;
  -- Many tenants share one pass over all rows instead, because some tables have no index by tenant.
  IF cardinality(owners) BETWEEN 2 AND 16 THEN
    PERFORM {schema}.erase_all_copies(array_agg(s)) FROM unnest(p_subjects) s GROUP BY split_part(s, '/', 1) ORDER BY split_part(s, '/', 1);
    RETURN;
  END IF;
  SELECT array_agg(k.erasure), array_agg({schema}.subject_needle(convert_to(subject, 'UTF8'))),
         array_agg(subject) FILTER (WHERE k.had_key OR EXISTS (
           SELECT FROM {schema}.events v WHERE v.stream_id = ANY (e.streams) AND position({schema}.subject_needle(convert_to(subject, 'UTF8')) IN v.data) > 0))
    INTO numbers, needles, subjects FROM {schema}.erasures e JOIN {schema}.subject_keys k USING (subject) WHERE subject = ANY (p_subjects);
  IF numbers IS NULL THEN RETURN; END IF;
  own_streams := ARRAY(SELECT DISTINCT unnest(e.streams) FROM {schema}.erasures e WHERE e.subject = ANY (p_subjects));
  own_streams := ARRAY(SELECT DISTINCT e.stream_id FROM {schema}.events e WHERE e.stream_id = ANY (own_streams) AND {schema}.has_subject(e.data, needles));
  own_keys := own_streams || ARRAY(SELECT {schema}.target_key(s) FROM unnest(subjects) s UNION SELECT {schema}.target_key(substr(s, strpos(s, '-') + 1)) FROM unnest(own_streams) s);

  -- A snapshot of personal data is valid while its fingerprint has the number of its tenant's last erasure. Those of the
  -- tenant's other streams are carried over, if this call covers every erasure of the tenant since. Later ones of the
  -- subjects' streams may hold a field that had no tag yet.
  DELETE FROM {schema}.stream_snapshots s WHERE s.stream_id = ANY (own_streams);
  FOR part IN
    SELECT CASE WHEN has_tenants THEN split_part(k.subject, '/', 1) END AS tenant, max(k.erasure) AS n
      FROM {schema}.subject_keys k WHERE k.subject = ANY (p_subjects) GROUP BY 1 ORDER BY 1
  LOOP
    IF has_tenants THEN
      valid_from := (SELECT coalesce(max(k.erasure), 0) FROM (
        SELECT erasure FROM {schema}.subject_keys WHERE subject >= part.tenant || '/' AND subject < part.tenant || '0' OFFSET 0) k
        WHERE k.erasure < part.n AND k.erasure <> ALL (numbers));
    ELSE
      valid_from := (SELECT max(x - 1) FROM unnest(numbers) x WHERE x - 1 <> ALL (numbers));
    END IF;
    FOR span IN SELECT r.lo, r.hi FROM {schema}.tenant_ranges(part.tenant) r WHERE has_tenants UNION ALL SELECT NULL, NULL WHERE NOT has_tenants LOOP
      WITH stale AS (
        DELETE FROM {schema}.stream_snapshots s
         WHERE (NOT has_tenants OR s.stream_id >= span.lo AND s.stream_id < span.hi) AND substring(s.fingerprint FROM '\+e(\d+)$')::bigint < part.n RETURNING s.*)
      INSERT INTO {schema}.stream_snapshots (stream_id, fingerprint, version, position, content_type, data, taken_at)
      SELECT s.stream_id, regexp_replace(s.fingerprint, '\d+$', part.n::text), s.version, s.position, s.content_type, s.data, s.taken_at
        FROM stale s WHERE substring(s.fingerprint FROM '\+e(\d+)$')::bigint >= valid_from AND s.stream_id <> ALL (own_streams) ON CONFLICT DO NOTHING;
    END LOOP;
  END LOOP;

  IF subjects IS NULL THEN RETURN; END IF;
  names := {schema}.stored_sagas();

  -- A command concerns the subject if it carries its values or ran on one of its streams. If its operation names no
  -- stream, its target or the text of its refusal decides.
  refusals := ARRAY(SELECT DISTINCT left(o.reason, 200) FROM {schema}.outcomes o
                     WHERE (owner IS NULL OR o.scope >= lo AND o.scope < hi)
                       AND o.reason NOT IN ('', '[erased]') AND EXISTS (SELECT FROM unnest(o.streams) s WHERE s = ANY (own_streams)));
  own_commands := ARRAY(
    SELECT o.id::text FROM {schema}.operations o
     WHERE (owner IS NULL OR o.scope >= lo AND o.scope < hi) AND ({schema}.has_subject(substr(o.request, 33), needles)
        OR {schema}.operation_stream(o.scope, o.stream, has_tenants) = ANY (own_streams)
        OR o.stream = '' AND o.state = 'refused' AND EXISTS (SELECT FROM unnest(refusals) t WHERE strpos(o.reason, t) > 0))
    UNION SELECT c.id::text
      FROM (SELECT o.id, o.key, o.data FROM {schema}.outbox o WHERE o.topic = 'commands' AND o.data IS NOT NULL AND (owner IS NULL OR o.tenant IN ('', owner))
            UNION ALL SELECT q.id, q.key, q.data FROM {schema}.queued_commands q WHERE (erasing.owner IS NULL OR q.owner = erasing.owner)
            UNION ALL SELECT s.command, {schema}.saga_target_key(s.key, s.target), s.data FROM {schema}.saga_commands s
             WHERE (owner IS NULL OR s.saga = ANY (names) AND s.key >= lo AND s.key < hi)) c
     WHERE {schema}.has_subject(c.data, needles)
        OR c.key = ANY (own_keys) AND NOT EXISTS (SELECT FROM {schema}.operations o WHERE o.id = c.id AND o.stream <> '' OFFSET 0));

  FOR instance IN
    WITH seen AS (SELECT e.id, e.position FROM {schema}.events e
                   WHERE e.stream_id = ANY (own_streams) AND ({schema}.has_subject(e.data, needles) OR position(envelope IN e.data) <> 1))
    SELECT s.saga, s.key, s.run FROM {schema}.sagas s
     WHERE (owner IS NULL OR s.saga = ANY (names) AND s.key >= lo AND s.key < hi) AND ({schema}.has_subject(s.data, needles) OR s.started_by IN (SELECT id FROM seen))
    UNION SELECT h.saga, h.key, h.run FROM {schema}.saga_history h
     WHERE (owner IS NULL OR h.saga = ANY (names) AND h.key >= lo AND h.key < hi) AND h.event IN (SELECT id FROM seen)
    UNION SELECT i.saga, i.key, i.run FROM {schema}.saga_inputs i
     WHERE (owner IS NULL OR i.saga = ANY (names) AND i.key >= lo AND i.key < hi) AND {schema}.has_subject(i.body, needles)
    UNION SELECT c.saga, c.key, c.run FROM {schema}.saga_commands c
     WHERE (owner IS NULL OR c.saga = ANY (names) AND c.key >= lo AND c.key < hi) AND (c.command::text = ANY (own_commands) OR c.position IN (SELECT position FROM seen))
    ORDER BY 1, 2, 3
  LOOP
    UPDATE {schema}.sagas s SET stuck_text = {schema}.redacted(s.stuck_text), progress = {schema}.redacted_progress(s.progress), revision = s.revision + 1
     WHERE (s.saga, s.key, s.run) = (instance.saga, instance.key, instance.run);
    UPDATE {schema}.saga_history h SET text = {schema}.redacted(h.text) WHERE (h.saga, h.key, h.run) = (instance.saga, instance.key, instance.run);
    UPDATE {schema}.saga_inputs i SET body = {schema}.redacted_input(i.body, 'reason', decode('a8', 'hex') || '[erased]'::bytea)
     WHERE (i.saga, i.key, i.run) = (instance.saga, instance.key, instance.run) AND i.kind = 'reply';
    UPDATE {schema}.saga_plan_items i SET result = '[erased]' FROM {schema}.saga_plans p
     WHERE p.plan = i.plan AND (p.saga, i.key, i.run) = (instance.saga, instance.key, instance.run) AND i.result <> '';
    UPDATE {schema}.saga_plans p SET arguments = '{}' FROM {schema}.saga_plan_items i -- an operator's answer is not encrypted
     WHERE p.plan = i.plan AND (p.saga, i.key, i.run) = (instance.saga, instance.key, instance.run) AND p.action = 'answer' AND p.state <> 'running';
    timer_name := concat(octet_length(instance.key), ':', instance.key, ':', instance.run);
    UPDATE {schema}.timers t SET error = '[erased]'
     WHERE t.queue = 'saga:' || instance.saga AND t.name >= timer_name || ':' AND t.name < timer_name || ';' AND t.error <> '';
    WITH sent AS (
      UPDATE {schema}.saga_commands c SET reason = {schema}.redacted(c.reason)
       WHERE (c.saga, c.key, c.run) = (instance.saga, instance.key, instance.run) RETURNING c.command)
    SELECT own_commands || array_agg(command::text) INTO own_commands FROM sent;
    -- An error that can quote the state names the instance as flow.Ref.String does. Only the part of the key that needs
    -- no escaping is compared.
    mention := substring(instance.key FROM '^[ !#-\[\]-~]{0,100}');
    mention := concat(instance.saga, ' "', mention, CASE mention WHEN instance.key THEN '"' END);
    UPDATE {schema}.letters l SET errors = '{[erased]}', first_errors = '{[erased]}'
     WHERE l.consumer = 'saga-' || instance.saga AND strpos(array_to_string(l.errors || l.first_errors, ' '), mention) > 0;
  END LOOP;

  -- A refusal with neither streams nor personal values could be about anyone.
  UPDATE {schema}.outcomes o SET reason = '[erased]'
   WHERE (owner IS NULL OR o.scope >= lo AND o.scope < hi) AND o.reason NOT IN ('', '[erased]') AND ({schema}.has_subject(substr(o.request, 33), needles)
      OR EXISTS (SELECT FROM unnest(o.streams) s WHERE s = ANY (own_streams))
      OR o.key = ANY (own_commands) OR o.streams = '{}' AND length(o.request) <= 32 AND NOT (has_tenants
    AND split_part(o.scope, '/', 1) NOT IN (SELECT split_part(x, '/', 1) FROM unnest(subjects) x)));

  -- The result of a command keeps its text if enough of the command is stored to show that it does not concern the subject.
  WITH unrelated AS MATERIALIZED (
    SELECT o.id::text FROM {schema}.outbox o WHERE o.topic = 'commands' AND o.data IS NOT NULL AND (owner IS NULL OR o.tenant IN ('', owner))
    UNION SELECT q.id::text FROM {schema}.queued_commands q WHERE (erasing.owner IS NULL OR q.owner = erasing.owner)
    UNION SELECT c.command::text FROM {schema}.saga_commands c WHERE (owner IS NULL OR c.saga = ANY (names) AND c.key >= lo AND c.key < hi)
    UNION SELECT o.id::text FROM {schema}.operations o WHERE (owner IS NULL OR o.scope >= lo AND o.scope < hi) AND o.request <> '' AND o.stream <> ''
    EXCEPT SELECT unnest(own_commands) UNION SELECT o.id::text FROM {schema}.operations o WHERE (has_tenants AND owner IS NULL
    AND split_part(o.scope, '/', 1) NOT IN (SELECT split_part(x, '/', 1) FROM unnest(subjects) x))),
  results AS (
    UPDATE {schema}.operations o SET reason = {schema}.redacted(o.reason), note = '', revision = o.revision + 1
     WHERE (owner IS NULL OR o.scope >= lo AND o.scope < hi)
       AND (o.reason <> {schema}.redacted(o.reason) OR o.note <> '') AND NOT EXISTS (SELECT FROM unrelated u WHERE u.id = o.id::text)),
  replies AS (
    UPDATE {schema}.outbox o SET data = {schema}.redacted_field(o.data, 'Reason')
     WHERE o.data IS NOT NULL AND (owner IS NULL OR o.tenant IN ('', owner))
       AND CASE o.type WHEN 'daybook.command.reply' THEN o.data <> {schema}.redacted_field(o.data, 'Reason') END
       AND NOT EXISTS (SELECT FROM unrelated u WHERE u.id = o.causation_id)),
  held_replies AS (
    UPDATE {schema}.held h SET data = {schema}.redacted_field(h.data, 'Reason')
     WHERE h.type = 'daybook.command.reply' AND (owner IS NULL OR h.tenant IN ('', owner)) AND NOT EXISTS (SELECT FROM unrelated u WHERE u.id = h.causation_id))
  UPDATE {schema}.letters l SET data = {schema}.redacted_field(l.data, 'Reason'), errors = '{[erased]}', first_errors = '{[erased]}'
   WHERE l.type = 'daybook.command.reply' AND (owner IS NULL OR l.tenant IN ('', owner)) AND NOT EXISTS (SELECT FROM unrelated u WHERE u.id = l.causation_id);

  -- A result without tags is removed if its command carries the subject's values, or its stream has the subject's ID.
  named_streams := ARRAY(SELECT s FROM unnest(own_streams) s WHERE substr(s, strpos(s, '-') + 1) = ANY (subjects));
  UPDATE {schema}.outcomes o SET result = '', content_type = ''
   WHERE (owner IS NULL OR o.scope >= lo AND o.scope < hi) AND o.result <> '' AND ({schema}.has_subject(substr(o.request, 33), needles)
      OR EXISTS (SELECT FROM unnest(o.streams) s WHERE s = ANY (named_streams)));
  WITH own AS MATERIALIZED (
    SELECT o.id FROM {schema}.operations o
     WHERE (owner IS NULL OR o.scope >= lo AND o.scope < hi) AND ({schema}.has_subject(substr(o.request, 33), needles)
        OR {schema}.operation_stream(o.scope, o.stream, has_tenants) = ANY (named_streams))
    UNION SELECT o.id FROM {schema}.outbox o
     WHERE o.data IS NOT NULL AND (owner IS NULL OR o.tenant IN ('', owner)) AND o.topic = 'commands' AND position(envelope IN o.data) = 1 AND {schema}.has_subject(o.data, needles)
    UNION SELECT q.id FROM {schema}.queued_commands q
     WHERE (erasing.owner IS NULL OR q.owner = erasing.owner) AND position(envelope IN q.data) = 1 AND {schema}.has_subject(q.data, needles)
    UNION SELECT c.command FROM {schema}.saga_commands c
     WHERE (owner IS NULL OR c.saga = ANY (names) AND c.key >= lo AND c.key < hi) AND position(envelope IN c.data) = 1 AND {schema}.has_subject(c.data, needles)),
  results AS (
    UPDATE {schema}.operations o SET result = '', content_type = '', revision = o.revision + 1
     WHERE (owner IS NULL OR o.scope >= lo AND o.scope < hi) AND o.id IN (TABLE own) AND o.result <> '' AND position(envelope IN o.result) = 0),
  replies AS (
    UPDATE {schema}.outbox o SET data = {schema}.without_result(o.data)
     WHERE o.data IS NOT NULL AND (owner IS NULL OR o.tenant IN ('', owner))
       AND o.type = 'daybook.command.reply' AND o.causation_id IN (SELECT id::text FROM own) AND position(envelope IN o.data) = 0),
  buffered AS (
    UPDATE {schema}.saga_inputs i
       SET body = {schema}.redacted_input({schema}.redacted_input(i.body, 'result', decode('c400', 'hex')), 'content_type', decode('a0', 'hex'))
      FROM {schema}.saga_commands c
     WHERE c.command IN (TABLE own) AND (i.saga, i.key, i.run) = (c.saga, c.key, c.run) AND i.kind = 'reply'
       AND (owner IS NULL OR c.saga = ANY (names) AND c.key >= lo AND c.key < hi) AND (owner IS NULL OR i.saga = ANY (names) AND i.key >= lo AND i.key < hi)
       AND position(convert_to(c.command::text, 'UTF8') IN i.body) > 0 AND position(envelope IN i.body) = 0),
  held_replies AS (
    UPDATE {schema}.held h SET data = {schema}.without_result(h.data)
     WHERE h.type = 'daybook.command.reply' AND h.causation_id IN (SELECT id::text FROM own) AND position(envelope IN h.data) = 0)
  UPDATE {schema}.letters l SET data = {schema}.without_result(l.data)
   WHERE l.type = 'daybook.command.reply' AND l.causation_id IN (SELECT id::text FROM own) AND position(envelope IN l.data) = 0;

  -- The text of a deferred event is fixed, and its retry depends on it.
  UPDATE {schema}.letters l SET first_errors = '{[erased]}',
         errors = coalesce((SELECT array_agg(t) FROM unnest(l.errors) t WHERE t LIKE 'deferred: the active version %'), '{[erased]}')
   WHERE {schema}.has_subject(l.data, needles) OR l.stream_id = ANY (own_streams) OR l.sequence = ANY (own_keys) OR l.causation_id = ANY (own_commands);

  -- Nothing links these texts to a subject.
  UPDATE {schema}.schedule_firings SET error = '[erased]' WHERE failures > 0 AND error NOT IN ('', '[erased]');
  UPDATE {schema}.timers SET error = '[erased]' WHERE (queue < 'saga:' OR queue >= 'saga;') AND error NOT IN ('', '[erased]');
  UPDATE {schema}.consumers SET reason = '[erased]' WHERE state = 'stopped';
  UPDATE {schema}.projection_versions SET problem = {schema}.redacted(problem) WHERE problem ~ '^(blocked|inline|the switch failed): ';
  UPDATE {schema}.projection_checks SET report = NULL, repair_key = NULL, error = 'a subject was forgotten meanwhile: try again' WHERE ended_at IS NOT NULL;
END $function$;

-- Removes the events of streams that are being deleted, and their copies in the store. It is the only way to delete an
-- event. A second call removes the copies that were written meanwhile.
CREATE OR REPLACE FUNCTION {schema}.delete_streams(p_streams text[])
 RETURNS void
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_custom_plan'
AS $function$
DECLARE
  targets  CONSTANT text[] := p_streams || ARRAY(SELECT {schema}.target_key(substr(s, strpos(s, '-') + 1)) FROM unnest(p_streams) s);
  has_tenants CONSTANT boolean := (SELECT s.tenants FROM {schema}.store s);
  stream   text;
  emptied  text[];
  commands text[];
  own_keys jsonb;
  -- The tenants whose rows are read by index, or NULL for all rows; see erase_all_copies.
  owners   CONSTANT text[] := (SELECT array_agg(DISTINCT {schema}.tenant_of(s)) FROM unnest(p_streams) s, {schema}.store x WHERE x.tenants
                               HAVING count(DISTINCT {schema}.tenant_of(s)) <= 16);
  owner    text;
BEGIN
  FOR stream IN SELECT s FROM unnest(p_streams) s WHERE NOT EXISTS (
    SELECT FROM {schema}.erasures e, {schema}.streams t
     WHERE e.subject = {schema}.deletion_subject(s) AND t.stream_id = s AND t.closed
       AND (e.completed_at IS NULL OR has_tenants AND e.statistics_kept IS NULL))  -- before schema 63, it has missed queued commands
  LOOP
    RAISE 'stream % is not being deleted: use `daybook stream delete`', quote_literal(stream);
  END LOOP;

  DELETE FROM {schema}.projection_pending p WHERE p.position IN (SELECT e.position FROM {schema}.events e WHERE e.stream_id = ANY (p_streams));
  PERFORM set_config('daybook.deleting_{tag}', '1', true);
  WITH gone AS (DELETE FROM {schema}.events e WHERE e.stream_id = ANY (p_streams) RETURNING e.position, e.id, e.stream_id, e.type, e.headers),
  noted AS (
    INSERT INTO {schema}.deleted_events (position, id, stream_id, types)
    SELECT position, id, stream_id, type || string_to_array(split_part(split_part(encode(headers, 'escape'), '(' || type || '<', 2), ')', 1), ',') FROM gone)
  SELECT array_agg(DISTINCT stream_id) INTO emptied FROM gone;
  PERFORM set_config('daybook.deleting_{tag}', '', true), {schema}.require_history(); -- a detached table partition may hide events

  DELETE FROM {schema}.event_tags t WHERE t.position = ANY (ARRAY(SELECT d.position FROM {schema}.deleted_events d WHERE d.stream_id = ANY (p_streams)));
  -- An early event has run 0, and its position as its number.
  DELETE FROM {schema}.saga_inputs i
   WHERE i.run = 0 AND i.saga = ANY (ARRAY(SELECT n.saga FROM {schema}.saga_names n))
     AND i.input = ANY (ARRAY(SELECT d.position FROM {schema}.deleted_events d WHERE d.stream_id = ANY (p_streams)));
  DELETE FROM {schema}.stream_snapshots WHERE stream_id = ANY (p_streams);
  DELETE FROM {schema}.snapshots WHERE stream_id = ANY (p_streams);

  -- A deletion does not wait for a build that is not active, which may therefore have failed at one of the events.
  UPDATE {schema}.consumers c SET reason = '[erased]' FROM {schema}.projection_versions v
   WHERE (v.consumer, v.version) = (c.consumer, c.version) AND v.role <> 'active' AND c.state = 'stopped';
  UPDATE {schema}.projection_versions SET problem = {schema}.redacted(problem)
   WHERE problem ~ '^(blocked|inline|the switch failed): ' AND problem <> 'inline: waiting for a process with newer code';
  UPDATE {schema}.projection_checks SET report = NULL, repair_key = NULL, error = 'a stream was deleted meanwhile: try again' WHERE ended_at IS NOT NULL;

  -- A mapped message has only the partition key of its stream. These are the keys that no remaining stream uses, each
  -- with the position that its consumers have passed.
  SELECT jsonb_object_agg(k.key, e.number ORDER BY e.number) INTO own_keys
    FROM {schema}.streams s JOIN {schema}.erasures e ON e.subject = {schema}.deletion_subject(s.stream_id),
         LATERAL (SELECT coalesce(nullif(s.partition_key, ''), s.stream_id) AS key) k
   WHERE s.stream_id = ANY (p_streams) AND NOT EXISTS (
         SELECT FROM {schema}.streams t WHERE (t.partition_key = k.key AND t.partition_key <> '' OR t.stream_id = k.key AND t.partition_key = '')
            AND t.version > 0 AND NOT {schema}.is_deleted(t.stream_id));

  -- Results and refusals may quote the state. The keys stay, so that a duplicate is still recognized.
  FOREACH owner IN ARRAY coalesce(owners, '{NULL}') LOOP
    WITH cleared AS (
      UPDATE {schema}.outcomes o SET result = '', content_type = '', reason = {schema}.redacted(o.reason)
       WHERE (owner IS NULL OR o.scope >= owner || '/' AND o.scope < owner || '0') AND o.streams && p_streams RETURNING o.key),
    finished AS (
      UPDATE {schema}.operations o SET result = '', content_type = '', note = '', reason = {schema}.redacted(o.reason), revision = o.revision + 1
       WHERE (owner IS NULL OR o.scope >= owner || '/' AND o.scope < owner || '0')
         AND o.finished_at IS NOT NULL AND ({schema}.operation_stream(o.scope, o.stream, has_tenants) = ANY (p_streams) OR o.id::text IN (SELECT key FROM cleared)
          OR o.stream = '' AND o.state <> 'done' AND o.id IN (
             SELECT c.id FROM {schema}.outbox c WHERE c.data IS NOT NULL AND (owner IS NULL OR c.tenant IN ('', owner)) AND c.topic = 'commands' AND c.key = ANY (targets)
             UNION ALL SELECT q.id FROM {schema}.queued_commands q WHERE q.key = ANY (targets)))
      RETURNING o.id)
    SELECT commands || array_agg(id::text) INTO commands FROM finished;
  END LOOP;
  UPDATE {schema}.outbox o SET data = {schema}.without_result({schema}.redacted_field(o.data, 'Reason'))
   WHERE commands IS NOT NULL AND o.data IS NOT NULL AND (owners IS NULL OR o.tenant = ANY (owners || ''::text))
     AND o.type = 'daybook.command.reply' AND o.causation_id = ANY (commands);

  -- A row that refers to events has the position of its first one.
  DELETE FROM {schema}.outbox o
   WHERE o.first_position = ANY (ARRAY(SELECT d.position FROM {schema}.deleted_events d WHERE d.stream_id = ANY (p_streams))) AND o.stream_id = ANY (p_streams);
  WITH ids AS MATERIALIZED (SELECT d.id FROM {schema}.deleted_events d WHERE d.stream_id = ANY (p_streams)),
  messages AS (
    DELETE FROM {schema}.outbox o
     WHERE o.data IS NOT NULL AND (owners IS NULL OR o.tenant = ANY (owners || ''::text))
       AND (o.id IN (TABLE ids) OR CASE WHEN o.topic = 'commands' THEN o.id::text = ANY (commands)
           ELSE o.type <> 'daybook.command.reply' AND o.first_position <= (own_keys ->> o.key)::bigint END)),
  queued AS (DELETE FROM {schema}.held h WHERE h.id IN (TABLE ids))
  DELETE FROM {schema}.letters l
   WHERE l.id IN (TABLE ids) OR l.closed_at IS NOT NULL AND (l.id::text = ANY (commands) OR l.type = 'daybook.command.reply' AND l.causation_id = ANY (commands)
      OR l.stream_id = '' AND l.position <= (own_keys ->> l.sequence)::bigint);

  -- The tombstone keeps the end of the log from falling. It comes last, because it holds back readers until the commit.
  IF emptied IS NOT NULL THEN
    stream := 'daybook_deletion-' || gen_random_uuid();
    WITH head AS (
      INSERT INTO {schema}.streams (stream_id, version, partition, floor_position)
      SELECT stream, 1, {schema}.partition_of(stream, x.partitions), {schema}.log_end(0) FROM {schema}.store x RETURNING partition)
    INSERT INTO {schema}.events (version, id, partition, stream_id, type, content_type, data)
    SELECT 1, gen_random_uuid(), head.partition, stream, 'daybook.deletion', 'application/json',
           convert_to(jsonb_build_object('streams', CASE WHEN (SELECT tenants FROM {schema}.store) THEN '{}' ELSE emptied END)::text, 'UTF8') FROM head;
  END IF;
END $function$;

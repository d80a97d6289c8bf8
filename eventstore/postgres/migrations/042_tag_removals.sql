-- Lets a process cache the state of a boundary, and find out at a fixed cost whether its earlier events have changed.
--
-- Serves programs from version 33 on.

-- The latest removals of rows from event_tags. Each removal adds a row and deletes the earlier rows of its scope. It skips
-- those that are locked, so that erasures and deletions never wait for each other here.
CREATE TABLE {schema}.tag_removals (
  scope bigint NOT NULL,  -- tag_scope of a tag's name and a tenant
  id    uuid NOT NULL DEFAULT gen_random_uuid(),
  PRIMARY KEY (scope, id)
);

-- Identifies the boundaries of one tag and one tenant. The tenant is '' in a store without tenants.
CREATE FUNCTION {schema}.tag_scope(tag_name text, tenant text) RETURNS bigint LANGUAGE sql IMMUTABLE AS $$
  SELECT hashtextextended(tag_name || ' ' || tenant, 0) $$;
GRANT EXECUTE ON FUNCTION {schema}.tag_scope(text, text) TO PUBLIC;

-- Records a removal of tags, whichever release makes it.
CREATE FUNCTION {schema}.note_tag_removal() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  scopes CONSTANT bigint[] := ARRAY(
    SELECT DISTINCT {schema}.tag_scope(r.name, CASE WHEN s.tenants THEN {schema}.tenant_of(r.stream_id) ELSE '' END)
      FROM removed r, {schema}.store s WHERE r.kind = 'tag' AND s.singleton);
BEGIN
  DELETE FROM {schema}.tag_removals t
   WHERE (t.scope, t.id) IN (SELECT x.scope, x.id FROM {schema}.tag_removals x WHERE x.scope = ANY (scopes) FOR UPDATE SKIP LOCKED);
  INSERT INTO {schema}.tag_removals (scope) SELECT unnest(scopes);
  RETURN NULL;
END $$;
REVOKE EXECUTE ON FUNCTION {schema}.note_tag_removal() FROM PUBLIC;

CREATE TRIGGER note_tag_removal AFTER DELETE ON {schema}.event_tags REFERENCING OLD TABLE AS removed
  FOR EACH STATEMENT EXECUTE FUNCTION {schema}.note_tag_removal();

-- A number that changes whenever a tenant's events with a tag may have changed at or below the safe head. It uses the
-- snapshot of the calling statement. It is NULL on a standby, and for a role that may not read one of its sources.
CREATE FUNCTION {schema}.tag_stamp(tag_name text, tenant text) RETURNS bigint LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN (SELECT hashtextextended(format('%s/%s/%s/%s/%s/%s/%s/%s/%s',
           -- Restores and failovers. A crash of one backend leaves the start time as it is, but resets the statistics.
           s.epoch, {schema}.wal_timeline(), (SELECT d.oid FROM pg_database d WHERE d.datname = current_database()),
           pg_relation_filenode('{schema}.event_tags'::regclass),
           extract(epoch FROM pg_postmaster_start_time()), extract(epoch FROM pg_stat_get_bgwriter_stat_reset_time()),
           -- Erasures and deletions.
           ARRAY(SELECT r.id FROM {schema}.tag_removals r WHERE r.scope = {schema}.tag_scope(tag_name, tenant) ORDER BY r.id),
           -- Each batch of the backfill updates these rows, and an arriving tenant is tagged before its state changes.
           ARRAY(SELECT y.xmin FROM {schema}.tagged_types y WHERE y.name = tag_name ORDER BY y.type),
           (SELECT t.xmin FROM {schema}.tenants t WHERE t.name = tenant)), 0)
    FROM {schema}.store s WHERE s.singleton AND NOT pg_is_in_recovery());
EXCEPTION WHEN insufficient_privilege THEN
  RETURN NULL;
END $$;
GRANT EXECUTE ON FUNCTION {schema}.tag_stamp(text, text) TO PUBLIC;

-- A role that reads tags can read their removals.
DO $$
DECLARE
  reader text;
BEGIN
  FOR reader IN SELECT CASE x.grantee WHEN 0 THEN 'PUBLIC' ELSE x.grantee::regrole::text END
                  FROM pg_class c, aclexplode(c.relacl) x WHERE c.oid = '{schema}.event_tags'::regclass AND x.privilege_type = 'SELECT' LOOP
    EXECUTE format('GRANT SELECT ON {schema}.tag_removals TO %s', reader);
  END LOOP;
END $$;

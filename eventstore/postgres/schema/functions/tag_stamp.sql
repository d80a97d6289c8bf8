-- A number that changes whenever a tenant's events with a tag may have changed at or below the safe head. It uses the
-- snapshot of the calling statement. It is NULL on a standby, and if the server refuses one of its sources.
CREATE OR REPLACE FUNCTION {schema}.tag_stamp(tag_name text, tenant text)
 RETURNS bigint
 LANGUAGE plpgsql
 STABLE
AS $function$
BEGIN
  RETURN (SELECT hashtextextended(format('%s/%s/%s/%s/%s/%s/%s/%s/%s',
           -- Restores and failovers. A crash of one backend leaves the start time as it is, but resets the statistics.
           s.epoch, {schema}.server_timeline(), (SELECT d.oid FROM pg_database d WHERE d.datname = current_database()),
           pg_relation_filenode('{schema}.event_tags'::regclass),
           extract(epoch FROM pg_postmaster_start_time()), extract(epoch FROM pg_stat_get_bgwriter_stat_reset_time()),
           -- Erasures and deletions.
           ARRAY(SELECT r.id FROM {schema}.tag_removals r WHERE r.scope = {schema}.tag_scope(tag_name, tenant) ORDER BY r.id),
           -- Each batch of the backfill updates these rows, and an arriving tenant is tagged before its state changes.
           ARRAY(SELECT y.xmin FROM {schema}.tagged_types y WHERE y.name = tag_name ORDER BY y.type),
           (SELECT t.xmin FROM {schema}.tenants t WHERE t.name = tenant)), 0)
    FROM {schema}.store s WHERE s.singleton AND NOT pg_is_in_recovery());
EXCEPTION WHEN object_not_in_prerequisite_state OR feature_not_supported OR insufficient_privilege OR undefined_function THEN
  RETURN NULL;
END $function$;

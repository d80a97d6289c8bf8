-- The privileges that a program needs at run time. It can append and read events, but cannot change them or run DDL.
-- ensure_ranges adds table partitions and drop_cleaned deletes processed messages. Both run with the rights of their owner.
GRANT USAGE ON SCHEMA {schema} TO {role};
GRANT USAGE, SELECT ON SEQUENCE {schema}.log_position TO {role};
GRANT SELECT ON ALL SEQUENCES IN SCHEMA {schema} TO {role};
GRANT SELECT ON {schema}.store, {schema}.migrations, {schema}.ranges, {schema}.epochs, {schema}.outbox_topics, {schema}.outcome_turn,
  {schema}.projection_complete TO {role};
GRANT SELECT, INSERT ON {schema}.events, {schema}.outbox, {schema}.outcomes TO {role};
GRANT SELECT, INSERT, UPDATE ON {schema}.streams, {schema}.keyring, {schema}.subject_keys TO {role};
GRANT SELECT, INSERT, UPDATE, DELETE ON {schema}.consumers, {schema}.segments, {schema}.checkpoints, {schema}.outbox_tails,
  {schema}.subscribers, {schema}.snapshots, {schema}.stream_snapshots, {schema}.operations, {schema}.members, {schema}.parked,
  {schema}.letters, {schema}.held, {schema}.redrives, {schema}.redrive_items, {schema}.inbox_versions, {schema}.timers,
  {schema}.sagas, {schema}.saga_names, {schema}.saga_history, {schema}.saga_commands, {schema}.saga_inputs, {schema}.saga_plans,
  {schema}.schedules, {schema}.schedule_firings, {schema}.projection_versions, {schema}.projection_pending, {schema}.projection_checks,
  {schema}.projection_erasures, {schema}.saga_plan_items, {schema}.shapes, {schema}.command_offers, {schema}.findings,
  {schema}.processes, {schema}.suspects, {schema}.failed_commands, {schema}.command_actions TO {role};
GRANT SELECT, INSERT, UPDATE (contested), DELETE ON {schema}.event_tags TO {role};
GRANT SELECT, UPDATE ON {schema}.tagged_types TO {role};
GRANT EXECUTE ON FUNCTION {schema}.guard_tags(text[]) TO {role};
-- Revoke start_deletion from a role that must not start the deletion of a stream, and remove_tenant if it must not remove a tenant.
GRANT EXECUTE ON FUNCTION {schema}.start_deletion(text, text, text, timestamptz), {schema}.delete_streams(text[]),
  {schema}.remove_tenant(text, text) TO {role};
GRANT SELECT ON {schema}.deleted_events TO {role};
GRANT SELECT, INSERT, UPDATE ON {schema}.tenants, {schema}.tenant_moves, {schema}.placements TO {role};
GRANT SELECT ON {schema}.shard, {schema}.shard_members TO {role};
GRANT EXECUTE ON FUNCTION {schema}.purge_inboxes(text[]) TO {role};
GRANT SELECT, INSERT ON {schema}.letter_actions, {schema}.projection_actions TO {role};
GRANT SELECT, INSERT, UPDATE (phase, leases_end, transactions, streams, events, unencrypted, completed_at, projections, readers, not_erased,
  outside, scanned_tags, checked_tags, first_completed_at) ON {schema}.erasures TO {role};
REVOKE EXECUTE ON PROCEDURE {schema}.add_range(bigint, bigint) FROM PUBLIC;
GRANT EXECUTE ON FUNCTION {schema}.ensure_ranges(int), {schema}.partition_of(text, int),
  {schema}.commit_batch(text, int, int, bigint, bigint, bigint, bigint, text[], int[], bigint[], bigint[], boolean),
  {schema}.declare_lost(interval, timestamptz), {schema}.raise_cleaned(interval, timestamptz), {schema}.drop_cleaned(int),
  {schema}.turn_outcomes(interval, timestamptz), {schema}.refuse_known_key(), {schema}.track_inline(), {schema}.erase_copies(text),
  {schema}.erase_all_copies(text[]), {schema}.reopen_command(uuid), {schema}.write_report(jsonb), {schema}.without_errors(jsonb, timestamptz) TO {role};
-- These grants also apply before the migration from the previous release, which then extends them to its new tables.
DO $$ BEGIN
  IF to_regclass('{schema}.imports') IS NOT NULL THEN
    GRANT SELECT, INSERT ON {schema}.imports TO {role};
  END IF;
END $$;
-- A rebuild calls a function in the schema of the read models. Also grant USAGE on any other schema that a view uses.
DO $$ BEGIN
  IF has_schema_privilege(to_regnamespace('readmodels')::oid, 'USAGE WITH GRANT OPTION') THEN
    GRANT USAGE ON SCHEMA readmodels TO {role};
  ELSE
    RAISE NOTICE 'schema readmodels is missing or has another owner: once it exists, grant USAGE on it to this role';
  END IF;
END $$;

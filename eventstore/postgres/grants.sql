-- The privileges that a program needs at run time. It can append and read events, but cannot change them or run DDL.
-- ensure_ranges adds table partitions and drop_cleaned deletes processed messages. Both run with the rights of their owner.
GRANT USAGE ON SCHEMA {schema} TO {role};
GRANT USAGE, SELECT ON SEQUENCE {schema}.log_position TO {role};
GRANT SELECT ON ALL SEQUENCES IN SCHEMA {schema} TO {role};
{tables}
GRANT SELECT ON {schema}.projection_complete TO {role};
GRANT EXECUTE ON FUNCTION {schema}.guard_tags(text[]) TO {role};
-- Revoke start_deletion from a role that must not start the deletion of a stream, and remove_tenant if it must not remove a tenant.
GRANT EXECUTE ON FUNCTION {schema}.start_deletion(text, text, text, timestamptz), {schema}.delete_streams(text[]),
  {schema}.remove_tenant(text, text) TO {role};
GRANT EXECUTE ON FUNCTION {schema}.purge_inboxes(text[]) TO {role};
DO $$ BEGIN
  IF to_regprocedure('{schema}.import_tenant_part(text, int, jsonb)') IS NOT NULL THEN
    GRANT EXECUTE ON FUNCTION {schema}.import_tenant_part(text, int, jsonb) TO {role};
  END IF;
  IF to_regprocedure('{schema}.erase_statistics(regclass, text[], boolean)') IS NOT NULL THEN
    GRANT EXECUTE ON FUNCTION {schema}.erase_statistics(regclass, text[], boolean) TO {role};
  END IF;
END $$;
REVOKE EXECUTE ON PROCEDURE {schema}.add_range(bigint, bigint) FROM PUBLIC;
GRANT EXECUTE ON FUNCTION {schema}.ensure_ranges(int), {schema}.partition_of(text, int),
  {schema}.commit_batch(text, int, int, bigint, bigint, bigint, bigint, text[], int[], bigint[], bigint[], boolean),
  {schema}.declare_lost(interval, timestamptz), {schema}.raise_cleaned(interval, timestamptz), {schema}.drop_cleaned(int),
  {schema}.turn_outcomes(interval, timestamptz), {schema}.refuse_known_key(), {schema}.track_inline(), {schema}.erase_copies(text),
  {schema}.erase_all_copies(text[]), {schema}.reopen_command(uuid), {schema}.write_report(jsonb), {schema}.without_errors(jsonb, timestamptz) TO {role};
-- A rebuild calls a function in the schema of the read models. Also grant USAGE on any other schema that a view uses.
DO $$ BEGIN
  IF has_schema_privilege(to_regnamespace('readmodels')::oid, 'USAGE WITH GRANT OPTION') THEN
    GRANT USAGE ON SCHEMA readmodels TO {role};
  ELSE
    RAISE NOTICE 'schema readmodels is missing or has another owner: once it exists, grant USAGE on it to this role';
  END IF;
END $$;

-- The privileges that a program needs at run time. It can append and read events, but cannot change them or run DDL.
-- ensure_ranges adds table partitions and drop_cleaned deletes processed messages. Both run with the rights of their owner.
GRANT USAGE ON SCHEMA {schema} TO {role};
GRANT SELECT ON ALL SEQUENCES IN SCHEMA {schema} TO {role};
-- Revoke start_deletion from a role that must not start the deletion of a stream, and remove_tenant if it must not remove a tenant.
{objects}
REVOKE EXECUTE ON PROCEDURE {schema}.add_range(bigint, bigint) FROM PUBLIC;
-- A rebuild calls a function in the schema of the read models. Also grant USAGE on any other schema that a view uses.
DO $$ BEGIN
  IF has_schema_privilege(to_regnamespace('readmodels')::oid, 'USAGE WITH GRANT OPTION') THEN
    GRANT USAGE ON SCHEMA readmodels TO {role};
  ELSE
    RAISE NOTICE 'schema readmodels is missing or has another owner: once it exists, grant USAGE on it to this role';
  END IF;
END $$;

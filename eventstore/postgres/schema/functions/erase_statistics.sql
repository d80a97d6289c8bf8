-- Calls renew_statistics as the store's owner, for a table of the store or one whose rows the session's role may change.
CREATE OR REPLACE FUNCTION {schema}.erase_statistics(rel regclass, columns text[], rough boolean)
 RETURNS boolean
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
BEGIN
  PERFORM FROM pg_class c, pg_class own
    WHERE c.oid = coalesce(pg_partition_root(rel), rel) AND own.oid = '{schema}.erasures'::regclass AND c.relnamespace <> 'pg_catalog'::regnamespace
      AND (c.relnamespace = own.relnamespace
        OR has_table_privilege(coalesce(nullif(current_setting('role'), 'none')::name, session_user), c.oid, 'UPDATE, DELETE'));
  IF FOUND THEN RETURN {schema}.renew_statistics(rel, columns, rough); END IF;
  RETURN CASE WHEN {schema}.has_samples(rel, columns) IS NOT FALSE THEN false END;
END $function$;

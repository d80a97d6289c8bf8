-- For a role with an earlier release's grants, the position counts as missing, as it did in that release.
CREATE OR REPLACE FUNCTION {schema}.position_deleted(p bigint)
 RETURNS boolean
 LANGUAGE plpgsql
 STABLE
AS $function$
BEGIN
  IF NOT has_table_privilege('{schema}.deleted_events', 'SELECT') THEN RETURN false; END IF;
  RETURN EXISTS (SELECT FROM {schema}.deleted_events d WHERE d.position = p);
END $function$;

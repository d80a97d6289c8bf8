-- Records a removal of tags, whichever release makes it.
CREATE OR REPLACE FUNCTION {schema}.note_tag_removal()
 RETURNS trigger
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
DECLARE
  scopes CONSTANT bigint[] := ARRAY(
    SELECT DISTINCT {schema}.tag_scope(r.name, CASE WHEN s.tenants THEN {schema}.tenant_of(r.stream_id) ELSE '' END)
      FROM removed r, {schema}.store s WHERE r.kind = 'tag' AND s.singleton);
BEGIN
  DELETE FROM {schema}.tag_removals t
   WHERE (t.scope, t.id) IN (SELECT x.scope, x.id FROM {schema}.tag_removals x WHERE x.scope = ANY (scopes) FOR UPDATE SKIP LOCKED);
  INSERT INTO {schema}.tag_removals (scope) SELECT unnest(scopes);
  RETURN NULL;
END $function$;

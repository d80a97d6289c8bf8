-- Removes the messages that inboxes have stored for tenants which other shards have deleted, and reports whether this
-- shard has an inbox. It ignores the shard's own tenants.
CREATE OR REPLACE FUNCTION {schema}.purge_inboxes(deleted text[])
 RETURNS boolean
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
DECLARE
  gone text;
BEGIN
  FOR gone IN
    (SELECT {schema}.tenant_of(l.sequence) FROM {schema}.letters l UNION SELECT {schema}.tenant_of(h.sequence) FROM {schema}.held h
      UNION SELECT {schema}.tenant_of(v.key) FROM {schema}.inbox_versions v UNION SELECT a.tenant FROM {schema}.letter_actions a)
    INTERSECT SELECT d FROM unnest(deleted) d, {schema}.shard WHERE d <> ''
    EXCEPT SELECT t.name FROM {schema}.tenants t WHERE t.state <> 'left' ORDER BY 1
  LOOP
    PERFORM {schema}.purge_tenant_letters(gone, '{}');
  END LOOP;
  RETURN EXISTS (SELECT FROM {schema}.consumers c WHERE c.kind = 'inbox');
END $function$;

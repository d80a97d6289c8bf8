-- The tenants whose rows another shard may be sending.
CREATE OR REPLACE FUNCTION {schema}.unmirrored_tenants()
 RETURNS SETOF text
 LANGUAGE sql
 STABLE
AS $function$
  SELECT t.name FROM {schema}.tenants t WHERE t.state <> 'active' AND (t.state IN ('arriving', 'left') OR t.fence <> '') $function$;

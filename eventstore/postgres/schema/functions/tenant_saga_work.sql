-- Names open firings, and the unfinished instances that began by a position. The tenant '' is a store without tenants.
CREATE OR REPLACE FUNCTION {schema}.tenant_saga_work(tenant text, began_by bigint DEFAULT '9223372036854775807'::bigint)
 RETURNS SETOF text
 LANGUAGE sql
 STABLE
AS $function$
  SELECT format('saga %s has the unfinished instance %s', s.saga, to_json(s.key)) FROM {schema}.saga_names n, LATERAL (
    SELECT x.saga, x.key FROM {schema}.sagas x
     WHERE x.saga = n.saga AND ($1 = '' OR x.key >= $1 || '/' AND x.key < $1 || '0') AND x.began <= $2 AND (x.ended_at IS NULL OR x.held > 0) LIMIT 5) s
  UNION ALL
  SELECT format('job %s has an open firing for %s', f.job, f.slot) FROM {schema}.schedule_firings f WHERE $1 IN ('', f.tenant) AND f.ended_at IS NULL
  LIMIT 5 $function$;

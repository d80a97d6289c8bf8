-- The highest stored position above `above`, or `above`. Planned with its value, it locks no older table partition.
CREATE OR REPLACE FUNCTION {schema}.log_end(above bigint)
 RETURNS bigint
 LANGUAGE plpgsql
 STABLE
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_custom_plan'
AS $function$
BEGIN
  RETURN greatest(above, (SELECT max(e.position) FROM {schema}.events e WHERE e.position > above),
                         (SELECT max(o.first_position) FROM {schema}.outbox o WHERE o.first_position > above));
END $function$;

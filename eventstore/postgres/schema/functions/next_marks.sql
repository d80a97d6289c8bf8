-- The next marks of one state. The tenants take turns, from the one after p_after. Each gives its oldest marks, or its newest.
CREATE OR REPLACE FUNCTION {schema}.next_marks(p_mirror text, p_state text, p_after text, p_newest boolean, p_most integer)
 RETURNS SETOF {schema}.mirror_marks
 LANGUAGE plpgsql
 STABLE ROWS 100
 SET plan_cache_mode TO 'force_generic_plan'
 SET enable_seqscan TO 'off'
 SET enable_bitmapscan TO 'off'
 SET enable_sort TO 'off'
 SET jit TO 'off'
AS $function$
DECLARE
  owner   text COLLATE "C" := p_after;
  wrapped boolean := false;
  n       int;
BEGIN
  WHILE p_most > 0 LOOP
    owner := (SELECT m.tenant FROM {schema}.mirror_marks m
               WHERE m.mirror = p_mirror AND m.state = p_state AND m.state <> 'mirror' AND m.tenant > owner ORDER BY 1 LIMIT 1);
    IF owner IS NULL AND NOT wrapped THEN
      wrapped := true;
      owner := (SELECT m.tenant FROM {schema}.mirror_marks m WHERE m.mirror = p_mirror AND m.state = p_state AND m.state <> 'mirror' ORDER BY 1 LIMIT 1);
    END IF;
    EXIT WHEN owner IS NULL OR wrapped AND owner > p_after;
    CONTINUE WHEN EXISTS (SELECT FROM {schema}.unmirrored_tenants() t WHERE t = owner);
    IF p_newest THEN
      RETURN QUERY SELECT * FROM {schema}.mirror_marks m
        WHERE m.mirror = p_mirror AND m.state = p_state AND m.state <> 'mirror' AND m.tenant = owner ORDER BY m.queued_at DESC LIMIT p_most;
    ELSE
      RETURN QUERY SELECT * FROM {schema}.mirror_marks m
        WHERE m.mirror = p_mirror AND m.state = p_state AND m.state <> 'mirror' AND m.tenant = owner ORDER BY m.queued_at LIMIT p_most;
    END IF;
    GET DIAGNOSTICS n = ROW_COUNT;
    p_most := p_most - n;
  END LOOP;
END $function$;

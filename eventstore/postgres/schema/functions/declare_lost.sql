-- Cleaning is three steps, each a transaction of its own; callers in several processes follow each other.
--
-- The first declares subscribers lost whose oldest message not passed is older than the retention, and names them. One that
-- was lost and has come up follows again.
CREATE OR REPLACE FUNCTION {schema}.declare_lost(retention interval, now timestamp with time zone DEFAULT clock_timestamp())
 RETURNS TABLE(topic text, group_name text, consumer text, version integer, floor bigint, oldest timestamp with time zone)
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_custom_plan'
AS $function$
DECLARE
  sub  record;
  late boolean;
  past timestamptz;
BEGIN
  FOR sub IN
    SELECT s.topic, s.group_name, s.consumer, s.version, s.state,
           coalesce((SELECT min(g.floor) FROM {schema}.segments g WHERE g.consumer = s.consumer AND g.version = s.version), 0) AS floor,
           coalesce((SELECT t.cleaned FROM {schema}.outbox_topics t WHERE t.topic = s.topic), 0) AS cleaned
      FROM {schema}.subscribers s
     ORDER BY s.topic, s.group_name, s.consumer, s.version
  LOOP
    past := (SELECT f.recorded FROM {schema}.first_not_passed(sub.topic, sub.floor) f);
    late := coalesce(past < declare_lost.now - retention, false);
    CONTINUE WHEN (sub.state = 'lost') = late OR sub.state = 'lost' AND sub.floor < sub.cleaned;
    UPDATE {schema}.subscribers s SET state = CASE WHEN late THEN 'lost' ELSE 'following' END, since = declare_lost.now
     WHERE s.topic = sub.topic AND s.group_name = sub.group_name AND s.consumer = sub.consumer AND s.version = sub.version
       AND s.state = sub.state;
    IF FOUND AND late THEN
      topic := sub.topic; group_name := sub.group_name; consumer := sub.consumer; version := sub.version;
      floor := sub.floor; oldest := past;
      RETURN NEXT;
    END IF;
  END LOOP;
END $function$;

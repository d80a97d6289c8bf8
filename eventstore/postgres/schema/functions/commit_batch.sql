CREATE OR REPLACE FUNCTION {schema}.commit_batch(p_consumer text, p_version integer, p_segment integer, p_epoch bigint, p_parked_rev bigint, p_old_floor bigint, p_new_floor bigint, p_topics text[], p_partitions integer[], p_old bigint[], p_new bigint[], p_raise boolean)
 RETURNS void
 LANGUAGE plpgsql
 SET enable_seqscan TO 'off'
 SET enable_sort TO 'off'
 SET jit TO 'off'
AS $function$
DECLARE
  n    int := cardinality(p_topics);
  fits bigint;
  s    record;
  live tid;
BEGIN
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    RAISE EXCEPTION 'daybook: commit_batch needs read committed, not %', current_setting('transaction_isolation') USING ERRCODE = 'DB001';
  END IF;
  IF n <> cardinality(p_partitions) OR n <> cardinality(p_old) OR n <> cardinality(p_new) THEN
    RAISE EXCEPTION 'daybook: commit_batch got arrays of different length' USING ERRCODE = 'DB001';
  END IF;
  -- The lock may wait for a renewal. The update is a later statement, so that it sees the version which was locked.
  SELECT g.ctid INTO live FROM {schema}.segments g
   WHERE g.consumer = p_consumer AND g.version = p_version AND g.segment BETWEEN p_segment AND p_segment
     AND g.epoch = p_epoch AND g.parked_rev = p_parked_rev AND g.floor = p_old_floor AND p_new_floor >= p_old_floor
   ORDER BY g.segment DESC LIMIT 1 FOR NO KEY UPDATE;
  UPDATE {schema}.segments AS g SET floor = p_new_floor, committed_at = clock_timestamp(), parked_rev = g.parked_rev + p_raise::int
   WHERE g.ctid = live;
  IF NOT FOUND THEN
    SELECT g.floor, g.epoch, g.parked_rev INTO s FROM {schema}.segments g
     WHERE g.consumer = p_consumer AND g.version = p_version AND g.segment = p_segment;
    IF s.epoch = p_epoch AND s.parked_rev = p_parked_rev THEN
      RAISE EXCEPTION 'daybook: segment % of % v% is at %, not %, or would go back to %',
        p_segment, p_consumer, p_version, s.floor, p_old_floor, p_new_floor USING ERRCODE = 'DB003';
    END IF;
    RAISE EXCEPTION 'daybook: segment % of % v% is no longer at epoch % and parked revision %',
      p_segment, p_consumer, p_version, p_epoch, p_parked_rev USING ERRCODE = 'DB002';
  END IF;
  IF n = 0 THEN RETURN; END IF;
  WITH u AS MATERIALIZED (
    SELECT e.t, e.p, e.o, e.n, k.applied
      FROM unnest(p_topics, p_partitions, p_old, p_new) AS e(t, p, o, n)
      LEFT JOIN LATERAL (SELECT c.applied FROM {schema}.checkpoints c
                          WHERE c.consumer = p_consumer AND c.version = p_version AND c.topic = e.t AND c.partition = e.p LIMIT 1) k ON true),
  ok AS MATERIALIZED (SELECT u.t, u.p, u.o, u.n FROM u WHERE coalesce(u.applied, 0) = u.o AND u.n >= u.o),
  gone AS (
    DELETE FROM {schema}.checkpoints c USING ok
     WHERE c.consumer = p_consumer AND c.version = p_version AND c.topic = ok.t AND c.partition = ok.p
       AND ok.o <> 0 AND ok.n <= p_new_floor
    RETURNING 1),
  moved AS (
    UPDATE {schema}.checkpoints c SET applied = ok.n FROM ok
     WHERE c.consumer = p_consumer AND c.version = p_version AND c.topic = ok.t AND c.partition = ok.p
       AND ok.o <> 0 AND ok.n > p_new_floor
    RETURNING 1),
  made AS (
    INSERT INTO {schema}.checkpoints (consumer, version, topic, partition, applied)
    SELECT p_consumer, p_version, ok.t, ok.p, ok.n FROM ok WHERE ok.o = 0 AND ok.n > p_new_floor
    ON CONFLICT DO NOTHING
    RETURNING 1)
  SELECT (SELECT count(*) FROM gone) + (SELECT count(*) FROM moved) + (SELECT count(*) FROM made)
         + (SELECT count(*) FROM ok WHERE ok.o = 0 AND ok.n <= p_new_floor) INTO fits;
  IF fits <> n THEN
    RAISE EXCEPTION 'daybook: % of % checkpoints of % v% are not where they should be, or would go back',
      n - fits, n, p_consumer, p_version USING ERRCODE = 'DB003';
  END IF;
END $function$;

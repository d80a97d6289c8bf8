-- Closes a stream and records its deletion, and reports whether that is new. The stream's row stays for good. A stream
-- without events gets version 1, so that a read misses an event and finds the deletion. erasures.number is a position at
-- or above the stream's last event and message.
CREATE OR REPLACE FUNCTION {schema}.start_deletion(p_stream text, p_actor text, p_reason text, p_at timestamp with time zone)
 RETURNS boolean
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
BEGIN
  INSERT INTO {schema}.streams AS s (stream_id, version, partition, closed)
  SELECT p_stream, 1, {schema}.partition_of(p_stream, x.partitions), true FROM {schema}.store x
      ON CONFLICT (stream_id) DO UPDATE SET closed = true, version = greatest(s.version, 1);
  INSERT INTO {schema}.erasures (subject, number, actor, reason, requested_at, phase)
  VALUES ({schema}.deletion_subject(p_stream), {schema}.log_end(0), p_actor, p_reason, coalesce(p_at, clock_timestamp()), 'consumers')
      ON CONFLICT DO NOTHING;
  RETURN FOUND;
END $function$;

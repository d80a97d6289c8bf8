-- Follows a dead letter into and out of the state 'discarded'. As a trigger, it also covers the programs and the roles of
-- earlier releases.
CREATE OR REPLACE FUNCTION {schema}.note_discard()
 RETURNS trigger
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
BEGIN
  IF OLD.state = 'discarded' THEN
    DELETE FROM {schema}.discards d
     WHERE (d.consumer, d.version, d.id, d.stream_id, d.stream_version) = (OLD.consumer, OLD.version, OLD.id, OLD.stream_id, OLD.stream_version);
  END IF;
  -- An undo adds no attempt. The switch to a shadow that leaves the event out would lose its effect.
  IF OLD.state = 'discarded' AND NEW.state = 'parked' AND NEW.attempts = OLD.attempts AND OLD.version > 0 AND EXISTS (
       SELECT FROM {schema}.discards d
        WHERE (d.consumer, d.version, d.id, d.stream_id, d.stream_version) = (OLD.consumer, -OLD.version, OLD.id, OLD.stream_id, OLD.stream_version)) THEN
    RAISE EXCEPTION 'daybook: a running rebuild of % leaves the message out: try again when it has ended', OLD.consumer USING ERRCODE = 'object_in_use';
  END IF;
  IF NEW.state = 'discarded' THEN
    INSERT INTO {schema}.discards
    SELECT c.consumer, c.version, NEW.id, NEW.stream_id, NEW.stream_version, NEW.tenant
      FROM {schema}.consumers c WHERE c.consumer = NEW.consumer AND c.version = NEW.version AND c.kind = 'projection'
        ON CONFLICT DO NOTHING;
  END IF;
  RETURN NULL;
END $function$;

-- Repeats on a subscriber what the publisher has done to a range: it adds the table partitions, or empties that of outbox.
CREATE OR REPLACE FUNCTION {schema}.follow_range()
 RETURNS trigger
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
BEGIN
  IF TG_WHEN = 'BEFORE' THEN
    CALL {schema}.add_range(NEW.first_position, NEW.next_position);
    DELETE FROM {schema}.ranges r WHERE r.first_position = NEW.first_position;  -- the publisher's row takes its place
  ELSIF to_regclass('{schema}.outbox_' || NEW.first_position) IS NOT NULL THEN
    EXECUTE format('TRUNCATE {schema}.%I', 'outbox_' || NEW.first_position);
  END IF;
  RETURN NEW;
END $function$;

-- Refuses an event whose writer does not store one of the type's enforced tags. The writer lists each "name type" that it
-- stores in a setting, with a line break before and after each. The trigger's arguments are each type, followed by an
-- array of its names. A query of tagged_types would miss them in a transaction with an older snapshot.
CREATE OR REPLACE FUNCTION {schema}.require_tags()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
DECLARE
  needed text;
BEGIN
  FOREACH needed IN ARRAY TG_ARGV[array_position(TG_ARGV, NEW.type) + 1]::text[] LOOP
    IF strpos(coalesce(current_setting('daybook.tagged', true), ''), E'\n' || needed || ' ' || NEW.type || E'\n') = 0 THEN
      RAISE EXCEPTION 'daybook: event type "%" needs the tag or unique key "%": encode the event with a catalog that declares it, or run `daybook tags relax %` before a rollback',
        NEW.type, needed, needed USING ERRCODE = 'DB011';
    END IF;
  END LOOP;
  RETURN NULL;
END $function$;

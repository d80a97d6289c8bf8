-- A process of an earlier release may have started before the first mirror. Its writes to a view are marked like any
-- others, but it must not switch that view, complete an erasure or hand over a tenant. The arguments are the operation and
-- the SQLSTATE. A switch gets a transient one, because that release would store any other and so block the newer one too.
CREATE OR REPLACE FUNCTION {schema}.refuse_ignored_mirror()
 RETURNS trigger
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
DECLARE
  ignored text;
BEGIN
  IF current_setting('daybook.knows_mirrors', true) = 'on' THEN RETURN NULL; END IF;
  ignored := (SELECT min(m.mirror) FROM {schema}.mirror_marks m
               WHERE m.id = '00000000-0000-0000-0000-000000000000' AND m.consumer = coalesce(to_jsonb(NEW) ->> 'consumer', m.consumer));
  IF ignored IS NOT NULL THEN
    RAISE EXCEPTION 'daybook: this release would % without the mirror %: leave that to the newer release', TG_ARGV[0], ignored USING ERRCODE = TG_ARGV[1];
  END IF;
  RETURN NULL;
END $function$;

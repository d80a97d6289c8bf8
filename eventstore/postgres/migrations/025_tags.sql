-- Tags and unique keys: rules that span streams.
--
-- Serves programs from version 4 on.

-- One row for each tag of an event, and for each value that an event claims or releases. All rows can be computed again
-- from the events.
CREATE TABLE {schema}.event_tags (
  position  bigint NOT NULL,
  key       bytea  NOT NULL,                 -- a keyed hash of name and value; release_all_key for 'release all'
  kind      text COLLATE "C" NOT NULL,       -- 'tag', 'claim', 'release' or 'release all'
  name      text COLLATE "C" NOT NULL,
  value     text COLLATE "C" NOT NULL,       -- for operators; '' if it is computed from a personal field
  subject   text COLLATE "C" NOT NULL,       -- '' unless the value is computed from a personal field
  stream_id text COLLATE "C" NOT NULL,
  types     text[] COLLATE "C" NOT NULL,     -- the event's stored type, then the types that it replaces
  contested boolean NOT NULL DEFAULT false,  -- the backfill has found several holders of the value
  PRIMARY KEY (key, position) INCLUDE (types)
) WITH (autovacuum_vacuum_insert_scale_factor = 0.05, autovacuum_analyze_scale_factor = 0.05);
CREATE INDEX event_tags_position ON {schema}.event_tags (position);
CREATE INDEX event_tags_subject ON {schema}.event_tags (subject) WHERE subject <> '';
CREATE INDEX event_tags_contested ON {schema}.event_tags (name, key) WHERE contested;

-- One row for each stored event type that has a tag or a unique key of this name.
CREATE TABLE {schema}.tagged_types (
  name           text COLLATE "C" NOT NULL,
  type           text COLLATE "C" NOT NULL,
  is_unique      boolean NOT NULL,
  tagged_through bigint NOT NULL DEFAULT 0,  -- all events of the type at or below this position have their rows
  -- NULL while writers may omit the rows. Otherwise all events of the type above this position have them.
  enforced_after bigint,
  relaxed        boolean NOT NULL DEFAULT false, -- the backfill waits until the name is enforced again
  -- A unique key refuses claims until each of its types is tagged through this position.
  history_end    bigint NOT NULL DEFAULT 0,
  joining        boolean NOT NULL DEFAULT false, -- the type extends an installed key, so its history delays only its own claims
  failed_at      bigint NOT NULL DEFAULT 0,  -- the position of an event that stops the backfill
  ready          boolean NOT NULL GENERATED ALWAYS AS (coalesce(tagged_through >= enforced_after, false)) STORED,
  PRIMARY KEY (type, name)
);

CREATE FUNCTION {schema}.release_all_key(name text, stream_id text) RETURNS bytea LANGUAGE sql STABLE AS $$
  SELECT substr(sha256(convert_to(name || ' ' || stream_id, 'UTF8')), 1, 16)
$$;

-- The streams that have claimed a value of a unique key and not released it. Only events from before the key was enforced
-- can give a value several holders. The function is not inlined, because its estimated cost would start the JIT compiler.
CREATE FUNCTION {schema}.key_holders(p_key bytea) RETURNS TABLE (stream_id text, claimed_at bigint)
LANGUAGE plpgsql STABLE ROWS 1 SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
BEGIN
  RETURN QUERY SELECT c.stream_id, c.position FROM {schema}.event_tags c
   WHERE c.key = p_key AND c.kind = 'claim'
     AND (SELECT true FROM {schema}.event_tags r WHERE r.key = c.key AND r.position > c.position AND r.stream_id = c.stream_id LIMIT 1) IS NULL
     AND (SELECT true FROM {schema}.event_tags r
           WHERE r.key = {schema}.release_all_key(c.name, c.stream_id) AND r.position > c.position LIMIT 1) IS NULL;
END $$;
GRANT EXECUTE ON FUNCTION {schema}.release_all_key(text, text), {schema}.key_holders(bytea) TO PUBLIC;

-- Refuses an event whose writer does not store one of the type's enforced tags. The writer lists each "name type" that it
-- stores in a setting, with a line break before and after each. The trigger's arguments are each type, followed by an
-- array of its names. A query of tagged_types would miss them in a transaction with an older snapshot.
CREATE FUNCTION {schema}.require_tags() RETURNS trigger LANGUAGE plpgsql AS $$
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
END $$;

-- Waits for the writers in flight, enforces each "name type" in more, and makes the trigger match tagged_types. A store
-- without tags has no trigger.
CREATE FUNCTION {schema}.guard_tags(more text[]) RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF NOT EXISTS (SELECT FROM {schema}.tagged_types) THEN
    DROP TRIGGER IF EXISTS require_tags ON {schema}.events;
    RETURN;
  END IF;
  LOCK TABLE {schema}.events IN SHARE ROW EXCLUSIVE MODE;
  UPDATE {schema}.tagged_types SET relaxed = false, enforced_after = drawn, history_end = CASE WHEN relaxed THEN drawn ELSE history_end END
    FROM coalesce(pg_sequence_last_value('{schema}.log_position'::regclass), 0) drawn
   WHERE name || ' ' || type = ANY (more);
  EXECUTE (SELECT format('CREATE OR REPLACE TRIGGER require_tags AFTER INSERT ON {schema}.events FOR EACH ROW
                            WHEN (NEW.type = ANY (%L::text[])) EXECUTE FUNCTION {schema}.require_tags(%s)',
                         coalesce(array_agg(t.type), '{}'), string_agg(format('%L, %L', t.type, t.names), ', '))
             FROM (SELECT type, array_agg(name) AS names FROM {schema}.tagged_types WHERE enforced_after IS NOT NULL GROUP BY type) t);
END $$;
REVOKE EXECUTE ON FUNCTION {schema}.guard_tags(text[]) FROM PUBLIC;

-- The advisory lock of a transaction that changes tagged_types or tags stored events.
CREATE FUNCTION {schema}.tagging_lock() RETURNS bigint LANGUAGE sql IMMUTABLE AS $$ SELECT hashtextextended('daybook tagging {tag}', 0) $$;
GRANT EXECUTE ON FUNCTION {schema}.tagging_lock() TO PUBLIC;

-- A deletion of events waits for a batch of the backfill, so that it finds the rows that the batch stores.
CREATE FUNCTION {schema}.await_tagging() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  PERFORM pg_advisory_xact_lock({schema}.tagging_lock());
  RETURN NULL;
END $$;
CREATE TRIGGER await_tagging BEFORE DELETE ON {schema}.events FOR EACH STATEMENT EXECUTE FUNCTION {schema}.await_tagging();

-- An erasure frees the subject's values, whichever release runs it. Its later phases remove the rows of appends that
-- were in progress.
CREATE FUNCTION {schema}.erase_tags() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  DELETE FROM {schema}.event_tags t WHERE t.subject = NEW.subject AND t.subject <> ''
     AND EXISTS (SELECT FROM {schema}.subject_keys k WHERE k.subject = NEW.subject AND k.wrapped IS NULL);
  RETURN NULL;
END $$;
CREATE TRIGGER erase_tags AFTER INSERT OR UPDATE OF phase ON {schema}.erasures FOR EACH ROW EXECUTE FUNCTION {schema}.erase_tags();
REVOKE EXECUTE ON FUNCTION {schema}.erase_tags() FROM PUBLIC;

-- Existing roles need no new grants.
DO $$
DECLARE
  g record;
BEGIN
  FOR g IN SELECT x.privilege_type, CASE x.grantee WHEN 0 THEN 'PUBLIC' ELSE x.grantee::regrole::text END AS role
             FROM pg_class c, aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) x
            WHERE c.oid = '{schema}.events'::regclass AND x.privilege_type IN ('SELECT', 'INSERT') LOOP
    EXECUTE format(CASE g.privilege_type WHEN 'SELECT' THEN 'GRANT SELECT ON {schema}.event_tags, {schema}.tagged_types TO %1$s' ELSE
      'GRANT INSERT, UPDATE (contested), DELETE ON {schema}.event_tags TO %1$s; GRANT UPDATE ON {schema}.tagged_types TO %1$s;
       GRANT EXECUTE ON FUNCTION {schema}.guard_tags(text[]) TO %1$s' END, g.role);
  END LOOP;
END $$;

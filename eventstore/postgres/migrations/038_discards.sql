-- Keeps the discards of projections after their dead letters are gone, so that rebuilds and moves can respect them.
--
-- Serves programs from version 33 on.

-- The events that a build of a projection leaves out. An event is not named by its position, which a move changes.
CREATE TABLE {schema}.discards (
  consumer       text COLLATE "C" NOT NULL,
  version        int    NOT NULL,
  id             uuid   NOT NULL,
  stream_id      text COLLATE "C" NOT NULL,  -- '' for a message that is no event
  stream_version bigint NOT NULL,
  tenant         text   NOT NULL,
  PRIMARY KEY (consumer, version, id, stream_id, stream_version),
  FOREIGN KEY (consumer, version) REFERENCES {schema}.consumers ON DELETE CASCADE
);

-- Follows a dead letter into and out of the state 'discarded'. As a trigger, it also covers the programs and the roles of
-- earlier releases.
CREATE FUNCTION {schema}.note_discard() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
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
END $$;
REVOKE EXECUTE ON FUNCTION {schema}.note_discard() FROM PUBLIC;

CREATE TRIGGER note_discard AFTER UPDATE OF state, version ON {schema}.letters
  FOR EACH ROW WHEN (OLD.state = 'discarded' OR NEW.state = 'discarded') EXECUTE FUNCTION {schema}.note_discard();

INSERT INTO {schema}.discards
SELECT l.consumer, l.version, l.id, l.stream_id, l.stream_version, l.tenant
  FROM {schema}.consumers c JOIN {schema}.letters l USING (consumer, version) WHERE c.kind = 'projection' AND l.state = 'discarded'
    ON CONFLICT DO NOTHING;

-- Removes a tenant's dead letters, discards and blocked messages, except those of the consumers in kept.
CREATE OR REPLACE FUNCTION {schema}.purge_tenant_letters(gone text, kept text[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  -- The new revision makes each worker read its blocked keys and discards again. The segments come first in the lock order.
  UPDATE {schema}.segments g SET parked_rev = g.parked_rev + 1 WHERE (g.consumer, g.version, g.segment) IN (
    SELECT x.consumer, x.version, x.segment FROM {schema}.segments x
     WHERE EXISTS (SELECT FROM {schema}.parked p WHERE p.consumer = x.consumer AND p.version = x.version
                      AND p.partition BETWEEN x.first_partition AND x.last_partition AND {schema}.tenant_of(p.sequence) = gone)
        OR EXISTS (SELECT FROM {schema}.discards d WHERE d.consumer = x.consumer AND d.version = x.version AND d.tenant = gone)
     ORDER BY 1, 2, 3 FOR UPDATE);
  DELETE FROM {schema}.parked p WHERE {schema}.tenant_of(p.sequence) = gone AND p.consumer <> ALL (kept);
  DELETE FROM {schema}.held h WHERE gone IN ({schema}.tenant_of(h.sequence), h.tenant) AND h.consumer <> ALL (kept);
  WITH items AS (DELETE FROM {schema}.redrive_items i WHERE {schema}.tenant_of(i.sequence) = gone RETURNING i.redrive),
  plans AS (UPDATE {schema}.redrives r SET selection = '', reason = '' WHERE r.redrive IN (SELECT i.redrive FROM items i) RETURNING r.redrive)
  UPDATE {schema}.letter_actions a SET reason = '' WHERE a.redrive IN (SELECT p.redrive FROM plans p);
  WITH removed AS (DELETE FROM {schema}.letters l WHERE gone IN ({schema}.tenant_of(l.sequence), l.tenant) AND l.consumer <> ALL (kept) RETURNING l.letter)
  DELETE FROM {schema}.letter_actions a WHERE a.letter IN (SELECT r.letter FROM removed r);
  DELETE FROM {schema}.discards d WHERE d.tenant = gone;
  DELETE FROM {schema}.inbox_versions v WHERE {schema}.tenant_of(v.key) = gone AND v.consumer <> ALL (kept);
END $$;

-- A role gets the privileges that it has on the dead letters.
DO $$
DECLARE
  g record;
BEGIN
  FOR g IN SELECT CASE x.grantee WHEN 0 THEN 'PUBLIC' ELSE x.grantee::regrole::text END AS role, x.privilege_type AS privilege
             FROM pg_class c, aclexplode(c.relacl) x
            WHERE c.oid = '{schema}.letters'::regclass AND x.privilege_type IN ('SELECT', 'INSERT', 'UPDATE', 'DELETE') LOOP
    EXECUTE format('GRANT %s ON {schema}.discards TO %s', g.privilege, g.role);
  END LOOP;
END $$;

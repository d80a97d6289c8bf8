-- Repeats on dst the changes that were made to src by hand, up to a stage of attachments. Setup decides about its own
-- constraints, triggers and policies, but grants and row-level security are never lost by leaving them out.
CREATE OR REPLACE FUNCTION {schema}.inherit(src regclass, src_storage text, dst regclass, dst_storage text, upto integer)
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
AS $function$
DECLARE
  access       text[] := ARRAY['grant', 'schema grant', 'row security', 'policy'];
  shadow       boolean := (dst_storage = src_storage || '$next') IS TRUE;
  spellings    jsonb := {schema}.spellings(src, src_storage, dst, dst_storage);
  src_unknown  text[] := ARRAY(SELECT definition FROM {schema}.undeclared(src, src_storage, spellings));
  dst_unknown  text[] := ARRAY(SELECT definition FROM {schema}.undeclared(dst, dst_storage, spellings));
  src_declared text[] := coalesce({schema}.recalled(src, src_storage, 'declared', spellings),
                                  ARRAY(SELECT definition FROM {schema}.compared(src, src_storage, src, src_storage, spellings) WHERE original)) || src_unknown;
  dst_declared text[] := coalesce({schema}.recalled(dst, dst_storage, 'declared', spellings), CASE WHEN shadow AND src_unknown = '{}' THEN src_declared END,
                                  ARRAY(SELECT definition FROM {schema}.compared(dst, dst_storage, dst, dst_storage, spellings) WHERE original));
  shared       text[] := coalesce({schema}.recalled(dst, dst_storage, 'shared', spellings), '{}');
  closed       boolean := false;  -- a restrictive policy is missing on dst, so readers get no grants yet
  lacking      text[];
  a            record;
BEGIN
  IF NOT shadow OR src_unknown <> '{}' THEN  -- otherwise src tells what the shadow's Setup makes
    dst_declared := dst_declared || dst_unknown;
  END IF;
  IF src_unknown <> '{}' THEN
    WITH s AS MATERIALIZED (SELECT * FROM {schema}.undeclared(src, src_storage, spellings)),
         d AS MATERIALIZED (SELECT kind, kind || ' ' || name AS object, definition = ANY (dst_declared) AS declared
                              FROM {schema}.compared(dst, dst_storage, dst, dst_storage, spellings) WHERE kind IN ('constraint', 'trigger', 'rule', 'policy')),
         -- A shadow shows what the version's own Setup makes, unless that has been edited since.
         known AS (SELECT * FROM s WHERE object IN (SELECT object FROM d WHERE NOT declared)
                       OR shadow AND object NOT IN (SELECT object FROM d) AND NOT EXISTS (
                            SELECT object FROM d WHERE declared
                            EXCEPT SELECT kind || ' ' || name FROM {schema}.attachments(src, src_storage, src, src_storage)))
    SELECT ARRAY(SELECT unnest(src_declared) EXCEPT SELECT definition FROM known), array_agg(object ORDER BY object),
           bool_or(kind = 'policy' AND make LIKE '% AS RESTRICTIVE FOR %') IS TRUE
      INTO src_declared, lacking, closed FROM s
     WHERE object NOT IN (SELECT object FROM d UNION SELECT object FROM known)
       AND (kind <> 'policy' OR EXISTS (SELECT FROM d WHERE kind = 'policy' AND declared));  -- otherwise it follows, whoever made it
    IF lacking IS NOT NULL AND upto > 1 THEN
      RAISE EXCEPTION 'daybook: % lacks % of %, and an earlier release did not record whether Setup made them: %', dst, array_to_string(lacking, ', '), src,
        CASE WHEN src_storage IS NULL THEN 'create each on the new table, or drop it from the old one'
             ELSE format('run SELECT {schema}.made_by_hand(%L, %L) without those of the old Setup; the listed ones will follow', src, lacking) END;
    END IF;
  END IF;
  IF dst_unknown = '{}' THEN
    PERFORM {schema}.remembered(dst, dst_storage, 'declared', dst_declared);
  END IF;
  FOR a IN WITH s AS MATERIALIZED (SELECT * FROM {schema}.compared(src, src_storage, dst, dst_storage, spellings))
           SELECT d.* FROM {schema}.compared(dst, dst_storage, dst, dst_storage, spellings) d
            WHERE d.stage <= upto AND NOT d.needed AND d.definition NOT IN (SELECT definition FROM s)
              AND CASE WHEN d.kind = ANY (access) THEN d.definition = ANY (src_declared || shared)
                       ELSE d.definition = ANY (shared) AND d.definition <> ALL (dst_declared)
                         OR d.definition = ANY (src_declared) AND (d.kind, d.name) IN (SELECT kind, name FROM s) END LOOP
    PERFORM {schema}.follow(a.undo, format('%s %s on %s was changed on %s and cannot follow', a.kind, a.name, dst, src), 'drop it');
  END LOOP;

  FOR a IN WITH d AS MATERIALIZED (SELECT * FROM {schema}.compared(dst, dst_storage, dst, dst_storage, spellings))
           SELECT s.*, (s.kind, s.name) IN (SELECT kind, name FROM d) OR s.definition IN (SELECT definition FROM d) AS present
             FROM {schema}.compared(src, src_storage, dst, dst_storage, spellings) s
            WHERE s.stage <= upto AND CASE
                    WHEN s.kind = 'schema grant' THEN shadow
                    WHEN s.definition <> ALL (src_declared) THEN true
                    WHEN s.kind = 'policy' THEN NOT EXISTS (SELECT FROM d WHERE d.kind = 'policy' AND d.definition = ANY (dst_declared))
                    ELSE s.kind NOT IN ('constraint', 'trigger', 'rule', 'comment') END
            ORDER BY s.stage, s.kind = 'grant', s.kind, s.name LOOP
    IF closed AND a.kind = 'grant' AND NOT a.needed THEN
      EXECUTE a.undo;
    ELSIF NOT a.present THEN
      BEGIN
        PERFORM {schema}.follow(a.make, format('%s %s on %s cannot follow to %s', a.kind, a.name, src, dst), 'give the new table its own, or remove it from the old one');
      EXCEPTION WHEN raise_exception THEN
        IF upto = 3 OR upto = 2 AND a.kind <> 'replica identity' THEN RAISE; END IF;  -- its index is copied after stage 2
        closed := closed OR a.kind = 'policy' AND a.make LIKE '% AS RESTRICTIVE FOR %';
      END;
    END IF;
  END LOOP;

  IF upto = 3 AND NOT shadow THEN  -- a retired version that still runs would fire them a second time
    FOR a IN SELECT * FROM {schema}.compared(src, src_storage, src, src_storage, spellings) WHERE kind IN ('trigger', 'rule') AND definition <> ALL (src_declared) LOOP
      EXECUTE a.undo;
    END LOOP;
  END IF;
  spellings := {schema}.spellings(src, src_storage, dst, dst_storage);  -- a copy may be printed differently from its original
  shared := {schema}.recalled(dst, dst_storage, 'shared', spellings);
  shared := ARRAY(SELECT definition FROM {schema}.compared(src, src_storage, dst, dst_storage, spellings)
                  INTERSECT SELECT definition FROM {schema}.compared(dst, dst_storage, dst, dst_storage, spellings)
                  UNION SELECT definition FROM {schema}.compared(dst, dst_storage, dst, dst_storage, spellings) WHERE stage > upto AND definition = ANY (shared) ORDER BY 1);
  PERFORM {schema}.remembered(dst, dst_storage, 'shared', shared);
  IF upto = 3 THEN  -- for a rollback
    PERFORM {schema}.remembered(src, src_storage, 'declared', CASE WHEN src_unknown = '{}' THEN src_declared END),
            {schema}.remembered(src, src_storage, 'shared', shared);
  END IF;
END $function$;

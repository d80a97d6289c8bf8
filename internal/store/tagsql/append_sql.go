package tagsql

import "github.com/daybook-go/daybook/internal/store/pgsql"

// beginColumns pass $3 to the function require_tags, and remember a position below those that the append will take.
const beginColumns = `
       set_config('daybook.tagged', $3, true),
       set_config('daybook.tags_after', coalesce(pg_sequence_last_value('{schema}.log_position'::regclass), 0)::text, true)`

// lockSQL waits for the locks $1, in their order. $2 says which are exclusive.
const lockSQL = `
SELECT count(CASE WHEN u.x THEN pg_advisory_xact_lock(u.k) ELSE pg_advisory_xact_lock_shared(u.k) END),` + beginColumns + `
  FROM unnest($1::bigint[], $2::bool[]) AS u(k, x)`

// tryLockSQL vetoes the members $5, and each member in $4 whose lock is not free.
const tryLockSQL = `SELECT ` + pgsql.GenericPlansSQL + `,` + beginColumns + `,
       set_config('daybook.vetoed', array_to_string($5::int[] || ARRAY(
         SELECT u.member FROM unnest($1::bigint[], $2::bool[], $4::int[]) AS u(k, x, member)
          WHERE NOT CASE WHEN u.x THEN pg_try_advisory_xact_lock(u.k) ELSE pg_try_advisory_xact_lock_shared(u.k) END), ','), true)`

// A veto is a setting and not an error, so that a caller's transaction stays usable.
const (
	vetoSQL     = `SELECT set_config('daybook.stored_ids', '1', true)`
	vetoColumns = `
       set_config('daybook.stored_ids', '1', true),
       set_config('daybook.vetoed', concat_ws(',', nullif(current_setting('daybook.vetoed', true), ''), f.member), true)`
)

// conditionsSQL vetoes and returns the conditions that fail. If a condition's prefix still has its stamp, only the
// later events are counted. The range of keys selects the primary key, as in readFromSQL.
const conditionsSQL = `
SELECT f.ord, f.ready,` + vetoColumns + `
  FROM (SELECT c.ord, c.member,
               (c.n, c.total) = (seen.n + CASE WHEN c.known THEN c.known_n ELSE 0 END, seen.total + CASE WHEN c.known THEN c.known_total ELSE 0 END) AS holds,
               (SELECT count(*) FROM {schema}.tagged_types y WHERE y.type = ANY (c.types) AND y.name = c.name AND y.ready) = cardinality(c.types) AS ready
          FROM (SELECT u.ord, u.member, u.key, u.name, string_to_array(u.types, ',') AS types, u.n, u.total, u.through, u.known_n, u.known_total,
                       CASE WHEN u.through > 0 THEN {schema}.tag_stamp(u.name, u.tenant) = u.stamp END AS known
                  FROM unnest($1::int[], $2::bytea[], $3::text[], $4::text[], $5::bigint[], $6::bigint[],
                              $7::text[], $8::bigint[], $9::bigint[], $10::bigint[], $11::bigint[]) WITH ORDINALITY
                       AS u(member, key, name, types, n, total, tenant, stamp, through, known_n, known_total, ord) OFFSET 0) c,
               LATERAL (SELECT count(*) AS n, coalesce(sum(t.position), 0) AS total
                          FROM {schema}.event_tags t
                         WHERE t.key = c.key AND t.key BETWEEN c.key AND c.key
                           AND t.position > CASE WHEN c.known THEN c.through ELSE 0 END AND t.types && c.types) seen
        OFFSET 0) f
 WHERE NOT (f.ready AND f.holds)`

// claimsSQL vetoes and returns the claims that fail. It ignores a holder that frees the value in the same append. A
// stream that holds a value may claim it again, even if an old duplicate exists.
const claimsSQL = `
SELECT f.ord, f.tagged, coalesce(f.holder, ''),` + vetoColumns + `
  FROM (SELECT c.ord, c.member,
               (SELECT bool_or(y.type = c.type) AND bool_and(NOT y.relaxed AND (y.tagged_through >= y.history_end OR y.joining AND y.type <> c.type))
                  FROM {schema}.tagged_types y WHERE y.name = c.name) IS TRUE AS tagged,
               (SELECT min(h.stream_id) FROM {schema}.key_holders(c.key) h
                 WHERE (ARRAY[concat_ws(' ', c.member, c.name, encode(c.key, 'hex'), h.stream_id), concat_ws(' ', c.member, c.name, '', h.stream_id)]
                        && $6::text[]) IS NOT TRUE
                HAVING NOT bool_or(h.stream_id = c.stream)) AS holder
          FROM unnest($1::int[], $2::bytea[], $3::text[], $4::text[], $5::text[]) WITH ORDINALITY AS c(member, key, name, type, stream, ord)
        OFFSET 0) f
 WHERE NOT f.tagged OR f.holder IS NOT NULL`

// The parts of a statement that inserts [Rows], which it names r.
const (
	rowArrays  = `$1::bytea[], $2::text[], $3::text[], $4::text[], $5::text[], $6::text[], $7::text[]`
	rowNames   = `key, kind, name, value, subject, stream_id, types`
	rowColumns = `CASE r.kind WHEN 'release all' THEN {schema}.release_all_key(r.name, r.stream_id) ELSE r.key END,
         r.kind, r.name, r.value, r.subject, r.stream_id, string_to_array(r.types, ',')`
)

// positionsSQL maps the IDs and streams of the append's events to their positions. The order selects the primary key.
// The function runs the same query without a bound, in case the sequence has been set back.
const positionsSQL = `
SELECT CASE WHEN true /*bound a.lowest*/
            THEN (SELECT jsonb_object_agg(e.id || e.stream_id, e.position)
                    FROM (SELECT id, stream_id, position FROM {schema}.events
                           WHERE position > current_setting('daybook.tags_after')::bigint /*bound position*/ ORDER BY position) e)
            ELSE {schema}.event_positions(a.lowest) END
  FROM (SELECT current_setting('daybook.tags_after')::bigint + 1 AS lowest) a`

// insertSQL finds the position of each event by its ID in $8, and skips the events of rejected appends. It looks them
// up in a JSON object, because a generic plan would make a join a nested loop.
const insertSQL = `
WITH inserted AS (
  INSERT INTO {schema}.event_tags (position, ` + rowNames + `)
  SELECT r.position, ` + rowColumns + `
    FROM (SELECT u.*, ((` + positionsSQL + `) -> (u.id || u.stream_id))::bigint AS position
            FROM unnest(` + rowArrays + `, $8::text[]) AS u(` + rowNames + `, id) OFFSET 0) r
   WHERE r.position IS NOT NULL
  ON CONFLICT DO NOTHING)
SELECT set_config('daybook.tagged', '', true), set_config('daybook.vetoed', '', true), set_config('daybook.stored_ids', '', true)`

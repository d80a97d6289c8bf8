package appendsql

import (
	"strconv"
	"strings"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// This file holds the statements of a [Group], which commits several appends together. The writes of all appends are
// numbered from 1. The column member identifies an append by the number of its first write.
//
// The statements look up the write of an event by indexing arrays, and avoid joins. A generic plan assumes ten elements
// per array, so it would choose nested loops, which are slow for a large group.

// groupSettingsSQL selects generic plans and sets a short lock timeout. The timeout limits the waits that SKIP LOCKED
// cannot avoid, such as the wait for a stream that another transaction is creating.
const groupSettingsSQL = `
SELECT set_config('lock_timeout', '50ms', true), ` + pgsql.GenericPlansSQL + `, ` + pgsql.TIDScansSQL

// groupCreateSQL inserts a row for each new stream, so that the stream can be locked. It filters out existing streams
// first, because ON CONFLICT would wait for a transaction that is writing to one.
const groupCreateSQL = `
INSERT INTO {schema}.streams (stream_id, version, partition)
SELECT u.s, 0, u.p FROM unnest($1::text[], $2::int[]) AS u(s, p)
 WHERE (SELECT true FROM {schema}.streams x WHERE x.stream_id = u.s) IS NULL ORDER BY u.s COLLATE "C"
ON CONFLICT (stream_id) DO NOTHING`

// groupLockSQL locks the streams $1 and the idempotency keys $2, and skips those that another transaction has locked.
// It passes its results to the next statement in two settings. One holds the ctid of each locked row, which cannot
// change until the transaction ends. The other says for each key whether it was locked.
const groupLockSQL = `
SELECT set_config('daybook.group_keys', ARRAY(SELECT pg_try_advisory_xact_lock(k) FROM unnest($2::bigint[]) AS k)::text, true) IS NULL,
       set_config('daybook.group_heads', ARRAY(
         SELECT (SELECT s.ctid FROM {schema}.streams s WHERE s.stream_id = u FOR NO KEY UPDATE SKIP LOCKED)
           FROM unnest($1::text[]) AS u)::text, true) IS NULL`

// groupCheckSQL checks that the stream of each write is locked and has the expected version. $1 to $8 have one element
// per write, as do $22 to $27; see the fields of [Group]. $8 holds the times, and is empty if the database's clock is used.
// A deletion keeps the version, so a stream that is only checked must also not be deleted.
const groupCheckSQL = `
WITH w AS MATERIALIZED (
  SELECT u.ord, u.member, u.n, u.head, u.last_after, u.next, u.chain, coalesce(s.version, 0) + u.earlier AS base,
         CASE WHEN s.version > 0 THEN s.partition ELSE u.partition END AS partition,
         CASE WHEN s.version > 0 THEN s.partition_key ELSE u.partition_key END AS partition_key,
         CASE WHEN s.version > 0 THEN s.floor_position
              ELSE (SELECT coalesce(pg_sequence_last_value('{schema}.log_position'::regclass), 0)) END AS floor_position,
         s.stream_id IS NOT DISTINCT FROM u.stream_id AND s.version BETWEEN u.lowest AND u.highest
           AND CASE WHEN s.closed THEN u.n = 0 AND NOT {schema}.is_deleted(s.stream_id) ELSE true END
           AND (u.last_before IS NULL OR s.last_event_id = u.last_before
                OR {schema}.is_event(s.stream_id, s.version, u.last_before, ($27::bigint[])[u.ord])) AS ok
    FROM unnest($1::text[], $2::int[], $3::bigint[], $4::bigint[], $5::int[], $6::int[], $7::text[], current_setting('daybook.group_heads', true)::tid[],
                $22::uuid[], $23::uuid[], $24::int[], $25::int[], $26::int[])
         WITH ORDINALITY AS u(stream_id, member, lowest, highest, n, partition, partition_key, head, last_before, last_after, earlier, next, chain, ord)
    LEFT JOIN LATERAL (SELECT x.stream_id, x.version, x.closed, x.partition, x.partition_key, x.floor_position, x.last_event_id
                         FROM {schema}.streams x WHERE x.ctid = u.head LIMIT 1) s ON true),`

// groupFailedSQL lists the members with a write that fails its check, and those that package tagsql has vetoed.
const groupFailedSQL = `
  SELECT w.member FROM w WHERE w.ok IS NOT TRUE
   UNION ALL
  SELECT unnest(string_to_array(current_setting('daybook.vetoed', true), ',')::int[])`

const groupRefusedSQL = `
refused AS MATERIALIZED (` + groupFailedSQL + `),`

const groupRefusedKeyedSQL = `
k AS MATERIALIZED (
  SELECT unnest(?::int[]) AS member, unnest(?::int[]) AS last_write, unnest(?::text[]) AS scope, unnest(?::text[]) AS key,
         unnest(?::uuid[]) AS call, unnest(?::bytea[]) AS request, unnest(?::int[]) AS kind, unnest(?::text[]) AS code,
         unnest(?::text[]) AS reason, unnest(?::text[]) AS content_type, unnest(?::bytea[]) AS result,
         unnest(current_setting('daybook.group_keys', true)::boolean[]) AS locked),
refused AS MATERIALIZED (` + groupFailedSQL + `
   UNION ALL
  SELECT k.member FROM k WHERE k.locked IS NOT TRUE OR (SELECT true FROM {schema}.outcomes o WHERE o.scope = k.scope AND o.key = k.key LIMIT 1)),`

// groupInsertSQL writes the events of the accepted appends. $9 to $21 have one element per event, or a single element
// if all events have the same value.
//
// The CTE b is a single row of arrays, with one element per write. Its column earlier counts the accepted events before
// each write. Computing b evaluates all of w, so the floor_position of a new stream is read before any event takes a
// position. Only the last accepted write with events updates the row of its stream. Each append gets a time of its own,
// by which a view tells it from the others.
const groupInsertSQL = `
b AS MATERIALIZED (
  SELECT array_agg(y.ok) AS ok, array_agg(y.unchanged) AS unchanged, array_agg(y.base) AS base, array_agg(y.base + y.n) AS version, array_agg(y.partition) AS partition,
         array_agg(y.partition_key) AS partition_key, array_agg(y.earlier) AS earlier,
         array_agg(coalesce(($8::timestamptz[])[y.ord], (SELECT clock_timestamp()) + (y.member - 1) * interval '1 microsecond')) AS at
    FROM (SELECT x.*, (sum(x.n * x.ok::int) OVER (ORDER BY x.ord ROWS UNBOUNDED PRECEDING) - x.n)::int AS earlier
            FROM (SELECT w.ord, w.member, w.n, w.base, w.partition, w.partition_key, w.ok IS TRUE AS unchanged,
                         NOT EXISTS (SELECT FROM refused r WHERE r.member <= w.member AND ($26::int[])[r.member] = w.chain) AS ok
                    FROM w OFFSET 0) x
           ORDER BY x.ord) y),
h AS (
  UPDATE {schema}.streams s SET version = w.base + w.n, partition = w.partition, partition_key = w.partition_key, floor_position = w.floor_position,
         last_event_id = w.last_after
    FROM w WHERE s.ctid = w.head AND w.n > 0 AND (SELECT b.ok FROM b)[w.ord] AND (SELECT b.ok FROM b)[w.next] IS NOT TRUE),
ins AS (
  INSERT INTO {schema}.events (version, recorded_at, partition, stream_id, partition_key, id, type, content_type, schema_version, flags,
         tenant, correlation_id, causation_id, actor, headers, data)
  SELECT b.base[e.w] + e.off, b.at[e.w], b.partition[e.w], ($1::text[])[e.w], b.partition_key[e.w], e.id, e.type,
         coalesce(e.content_type, ($13::text[])[1]), coalesce(e.schema_version, ($14::int[])[1]), coalesce(e.flags, ($15::int[])[1]),
         coalesce(e.tenant, ($16::text[])[1]), coalesce(e.correlation_id, ($17::text[])[1]), coalesce(e.causation_id, ($18::text[])[1]),
         coalesce(e.actor, ($19::text[])[1]), coalesce(e.headers, ($20::bytea[])[1]), e.data
    FROM b, (SELECT unnest($9::int[]), unnest($10::int[]), unnest($11::uuid[]), unnest($12::text[]), unnest($13::text[]), unnest($14::int[]),
                    unnest($15::int[]), unnest($16::text[]), unnest($17::text[]), unnest($18::text[]), unnest($19::text[]),
                    unnest($20::bytea[]), unnest($21::bytea[]))
         AS e(w, off, id, type, content_type, schema_version, flags, tenant, correlation_id, causation_id, actor, headers, data)
   WHERE b.ok[e.w]
  RETURNING position),
drawn AS MATERIALIZED (SELECT ARRAY(SELECT i.position FROM ins i ORDER BY 1) AS p)`

// groupParameters is the number of parameters that all group statements share. [newGroupStatements] replaces each ? in
// the SQL by the next parameter number after these.
const groupParameters = 27

const groupOutcomesSQL = `,
oc AS (
  INSERT INTO {schema}.outcomes (part, scope, key, call, request, kind, code, reason, content_type, result, streams, versions, events, stored_at)
  SELECT (SELECT t.turn % 2 FROM {schema}.outcome_turn t WHERE t.singleton), k.scope, k.key, k.call, k.request, k.kind, k.code, k.reason,
         k.content_type, k.result, ($1::text[])[k.member:k.last_write], b.version[k.member:k.last_write], ($5::int[])[k.member:k.last_write],
         b.at[k.member]
    FROM b, k WHERE b.ok[k.member])`

// groupRunsSQL writes the outbox rows of a group. Like runsOneSQL, it splits a run of events at each multiple of 4,096
// positions.
const groupRunsSQL = `,
ob AS (
  INSERT INTO {schema}.outbox (first_position, last_position, from_version, to_version, partition, topic, key, stream_id, recorded_at)
  SELECT d.p[x.lo], d.p[x.hi], b.base[r.w] + x.lo - b.earlier[r.w], b.base[r.w] + x.hi - b.earlier[r.w], b.partition[r.w], r.topic,
         coalesce(nullif(b.partition_key[r.w], ''), ($1::text[])[r.w]), ($1::text[])[r.w], b.at[r.w]
    FROM b, drawn d, unnest(?::int[], ?::text[], ?::int[], ?::int[]) AS r(w, topic, lo, hi),
         unnest(ARRAY(SELECT DISTINCT i.position >> 12 FROM ins i)) AS block,
         LATERAL (SELECT greatest(b.earlier[r.w] + r.lo, width_bucket((block << 12) - 1, d.p) + 1) AS lo,
                         least(b.earlier[r.w] + r.hi, width_bucket((block << 12) + 4095, d.p)) AS hi) x
   WHERE b.ok[r.w] AND x.lo <= x.hi)`

// groupMappedSQL writes the mapped messages of a group. It joins the CTE drawn, so that the messages get higher
// positions than the events.
const groupMappedSQL = insertMappedSQL + `
    FROM (SELECT nextval('{schema}.log_position') AS position, b.at[u.w] AS at, b.partition[u.w] AS partition,
                 coalesce(nullif(b.partition_key[u.w], ''), ($1::text[])[u.w]) AS key, u.*
            FROM b, drawn, unnest(?::int[], ?::text[], ?::uuid[], ?::text[], ?::text[], ?::int[], ?::int[], ?::text[], ?::text[], ?::text[],
                                  ?::text[], ?::bytea[], ?::bytea[])
                 AS u(w, topic, id, type, content_type, schema_version, flags, tenant, correlation_id, causation_id, actor, headers, data)
           WHERE b.ok[u.w]) z
  RETURNING first_position AS position)`

type groupStatements struct {
	create, lock   string
	unkeyed, keyed variants
}

func newGroupStatements(schema string) groupStatements {
	build := func(insert string) variants {
		x := func(outbox, mapped string) string {
			parts := strings.Split(groupCheckSQL+insert+outbox+"\nSELECT b.ok, b.unchanged, b.version, b.partition, b.partition_key, b.at, d.p, "+mapped+" FROM b, drawn d", "?")
			for i := 1; i < len(parts); i++ {
				parts[i] = strconv.Itoa(groupParameters+i) + parts[i]
			}
			return pgsql.Expand(strings.Join(parts, "$"), schema)
		}
		const none = `NULL::bigint[]`
		return variants{
			plain: x("", none), runs: x(groupRunsSQL, none),
			mapped: x(groupRunsSQL+groupMappedSQL, `ARRAY(SELECT o.position FROM own o ORDER BY 1)`),
		}
	}
	return groupStatements{
		create: pgsql.Expand(groupCreateSQL, schema), lock: pgsql.Expand(groupLockSQL, schema),
		unkeyed: build(groupRefusedSQL + groupInsertSQL), keyed: build(groupRefusedKeyedSQL + groupInsertSQL + groupOutcomesSQL),
	}
}

package appendsql

// The SQL in this file writes outbox rows. It runs in the same statement as the insert of the events, and only if the
// append is accepted. An outbox row refers to a run of adjacent events by their first and last position and version.
//
// The log is divided into blocks of 4,096 positions, and a run must stay within one block. To split runs, the SQL
// collects a stream's positions in an ascending array, and finds each block boundary in it with width_bucket. It uses
// unnest and not generate_series: PostgreSQL estimates the latter at 1,000 rows, and would then replan every append.

// wholeOneSQL writes the outbox rows of a one-stream append whose events all go to the topic $15. This is the most
// common and cheapest case.
const wholeOneSQL = `,
ob AS (
  INSERT INTO {schema}.outbox (first_position, last_position, from_version, to_version, partition, topic, key, stream_id, recorded_at)
  SELECT min(i.position), max(i.position), min(i.version), max(i.version), min(i.partition), $15::text,
         coalesce(nullif((SELECT h.partition_key FROM h), ''), $1), $1, min(i.recorded_at)
    FROM ins i
   GROUP BY i.position >> 12)`

// drawnSQL collects the positions of a one-stream append.
const drawnSQL = `,
drawn AS MATERIALIZED (SELECT array_agg(i.position ORDER BY i.position) AS p, array_agg(DISTINCT i.position >> 12) AS blocks FROM ins i)`

// runsOneSQL writes the outbox rows of a one-stream append. $15 to $17 have one element per run: its topic, and the
// offsets of its first and last event, from 1.
const runsOneSQL = drawnSQL + `,
ob AS (
  INSERT INTO {schema}.outbox (first_position, last_position, from_version, to_version, partition, topic, key, stream_id, recorded_at)
  SELECT d.p[x.lo], d.p[x.hi], h.base + x.lo, h.base + x.hi, h.partition, x.topic, coalesce(nullif(h.partition_key, ''), $1), $1, h.at
    FROM h, drawn d, LATERAL (
      SELECT r.topic, greatest(r.lo, width_bucket((b << 12) - 1, d.p) + 1) AS lo, least(r.hi, width_bucket((b << 12) + 4095, d.p)) AS hi
        FROM unnest($15::text[], $16::int[], $17::int[]) AS r(topic, lo, hi), unnest(d.blocks) AS b) x
   WHERE x.lo <= x.hi)`

// insertMappedSQL inserts the mapped messages of the subquery z.
const insertMappedSQL = `,
own AS (
  INSERT INTO {schema}.outbox (first_position, last_position, recorded_at, id, partition, schema_version, flags, topic, key,
         type, content_type, tenant, correlation_id, causation_id, actor, headers, data)
  SELECT z.position, z.position, z.at, z.id, z.partition, z.schema_version, z.flags, z.topic, z.key,
         z.type, z.content_type, z.tenant, z.correlation_id, z.causation_id, z.actor, z.headers, z.data`

// mappedOneSQL writes the mapped messages of a one-stream append, each at its own position. $18 holds their topics. One
// array per column follows, as in insertOneSQL.
const mappedOneSQL = insertMappedSQL + `
    FROM (SELECT nextval('{schema}.log_position') AS position, h.at, u.id, h.partition,
                 ($22::int[])[least(u.ord, cardinality($22::int[]))] AS schema_version, ($23::int[])[least(u.ord, cardinality($23::int[]))] AS flags,
                 u.topic, coalesce(nullif(h.partition_key, ''), $1) AS key, u.type,
                 ($21::text[])[least(u.ord, cardinality($21::text[]))] AS content_type, ($24::text[])[least(u.ord, cardinality($24::text[]))] AS tenant,
                 ($25::text[])[least(u.ord, cardinality($25::text[]))] AS correlation_id,
                 ($26::text[])[least(u.ord, cardinality($26::text[]))] AS causation_id,
                 ($27::text[])[least(u.ord, cardinality($27::text[]))] AS actor,
                 ($28::bytea[])[least(u.ord, cardinality($28::bytea[]))] AS headers, u.data
            FROM h, unnest($18::text[], $19::uuid[], $20::text[], $29::bytea[]) WITH ORDINALITY AS u(topic, id, type, data, ord)) z
  RETURNING first_position AS position)`

// resultMappedOneSQL is like resultOneSQL, but the last position includes the mapped messages. A caller that waits for
// the append's consistency token thus waits for those messages too.
const resultMappedOneSQL = `
SELECT array_agg(position), greatest(max(position), (SELECT max(o.position) FROM own o)), min(partition), min(partition_key), min(recorded_at),
       CASE WHEN count(*) = 0 THEN (SELECT s.version FROM {schema}.streams s WHERE s.stream_id = $1) END,
       CASE WHEN count(*) = 0 THEN (SELECT s.closed FROM {schema}.streams s WHERE s.stream_id = $1) END
  FROM ins`

const (
	appendExistingWholeSQL = updateStreamPrefix + `$16` + updateStreamSuffix + insertOneSQL + wholeOneSQL + resultOneSQL
	appendNewWholeSQL      = createStreamPrefix + `$16` + createStreamMiddle + `$17` + createStreamSuffix + insertOneSQL + wholeOneSQL + resultOneSQL

	appendExistingRunsSQL   = updateStreamPrefix + `$18` + updateStreamSuffix + insertOneSQL + runsOneSQL + resultOneSQL
	appendExistingMappedSQL = updateStreamPrefix + `$30` + updateStreamSuffix + insertOneSQL + runsOneSQL + mappedOneSQL + resultMappedOneSQL
	appendNewRunsSQL        = createStreamPrefix + `$18` + createStreamMiddle + `$19` + createStreamSuffix + insertOneSQL + runsOneSQL + resultOneSQL
	appendNewMappedSQL      = createStreamPrefix + `$30` + createStreamMiddle + `$31` + createStreamSuffix + insertOneSQL + runsOneSQL + mappedOneSQL + resultMappedOneSQL
)

// runsManySQL writes the outbox rows of an append to several streams. $21 to $24 have one element per run: its stream,
// its topic, and the offsets of its first and last event within the write.
const runsManySQL = `
r AS MATERIALIZED (
  SELECT stream_id, max(position) AS last, min(partition) AS partition, min(partition_key) AS partition_key, array_agg(position ORDER BY position) AS p,
         array_agg(DISTINCT position >> 12) AS blocks
    FROM ins GROUP BY stream_id),
ob AS (
  INSERT INTO {schema}.outbox (first_position, last_position, from_version, to_version, partition, topic, key, stream_id, recorded_at)
  SELECT x.p[x.lo], x.p[x.hi], x.base + x.lo, x.base + x.hi, x.partition, x.topic, coalesce(nullif(x.partition_key, ''), x.stream_id), x.stream_id, v.at
    FROM verdict v, (
      SELECT b.stream_id, b.base, b.partition, b.partition_key, r.p, t.topic,
             greatest(t.lo, width_bucket((k << 12) - 1, r.p) + 1) AS lo, least(t.hi, width_bucket((k << 12) + 4095, r.p)) AS hi
        FROM unnest($21::text[], $22::text[], $23::int[], $24::int[]) AS t(stream_id, topic, lo, hi)
        JOIN b USING (stream_id) JOIN r USING (stream_id), unnest(r.blocks) AS k) x
   WHERE x.lo <= x.hi)`

// mappedManySQL writes mapped messages, with positions in the order given. $25 holds the streams, and the other
// parameters are as in mappedOneSQL.
const mappedManySQL = insertMappedSQL + `
    FROM (SELECT nextval('{schema}.log_position') AS position, y.*
            FROM (SELECT v.at, b.partition, coalesce(nullif(b.partition_key, ''), b.stream_id) AS key, u.topic, u.id, u.type, u.content_type,
                         u.schema_version, u.flags, u.tenant, u.correlation_id, u.causation_id, u.actor, u.headers, u.data
                    FROM verdict v,
                         unnest($25::text[], $26::text[], $27::uuid[], $28::text[], $29::text[], $30::int[], $31::int[], $32::text[],
                                $33::text[], $34::text[], $35::text[], $36::bytea[], $37::bytea[]) WITH ORDINALITY
                         AS u(stream_id, topic, id, type, content_type, schema_version, flags, tenant, correlation_id, causation_id,
                              actor, headers, data, ord)
                    JOIN b USING (stream_id)
                   ORDER BY u.ord) y) z
  RETURNING first_position AS position, partition)`

// resultMappedManySQL is like resultManySQL, but includes the mapped messages. A stream's last position is the highest
// of any message in its partition, because a partition is delivered in order.
const resultMappedManySQL = `
SELECT w.ord, w.actual, w.closed, w.replaced, v.ok, coalesce(r.partition, w.partition), r.partition_key, v.at, r.p,
       greatest(r.last, (SELECT max(o.position) FROM own o WHERE r.last IS NOT NULL AND o.partition = r.partition))
  FROM w CROSS JOIN verdict v LEFT JOIN r USING (stream_id)
 ORDER BY w.ord`

const (
	appendManyRunsSQL   = insertManySQL + runsManySQL + resultManySQL
	appendManyMappedSQL = insertManySQL + runsManySQL + mappedManySQL + resultMappedManySQL
)

package appendsql

// All append statements follow three rules:
//
//   - They lock the streams before they take positions from the sequence.
//   - They take positions only for rows that the update of the stream returns, so positions increase with versions.
//   - If an expected version or a followed event is wrong, they write no row and raise no error, so a caller's
//     transaction stays usable.

// noStoredIDs is an SQL condition. It is false if an earlier statement of the transaction found that one of the
// append's event IDs is already stored.
const noStoredIDs = `current_setting('daybook.stored_ids', true) IS DISTINCT FROM '1'`

// insertOneSQL is the common part of the statements for one stream. $1 is the stream, $2 the number of events, and $3
// the time or NULL. One array per column of the events table follows. If all events have the same value in a column,
// its array has a single element. The statement indexes such arrays instead of unnesting them, because PostgreSQL
// materializes each unnested array.
const insertOneSQL = `
ins AS (
  INSERT INTO {schema}.events (position, version, recorded_at, id, partition, schema_version, flags, stream_id, partition_key,
         type, content_type, tenant, correlation_id, causation_id, actor, headers, data)
  SELECT nextval('{schema}.log_position'), h.base + u.ord, h.at, u.id, h.partition,
         ($7::int[])[least(u.ord, cardinality($7::int[]))], ($8::int[])[least(u.ord, cardinality($8::int[]))], $1, h.partition_key,
         u.type, ($6::text[])[least(u.ord, cardinality($6::text[]))], ($9::text[])[least(u.ord, cardinality($9::text[]))],
         ($10::text[])[least(u.ord, cardinality($10::text[]))], ($11::text[])[least(u.ord, cardinality($11::text[]))],
         ($12::text[])[least(u.ord, cardinality($12::text[]))], ($13::bytea[])[least(u.ord, cardinality($13::bytea[]))], u.data
    FROM h, unnest($4::uuid[], $5::text[], $14::bytea[]) WITH ORDINALITY AS u(id, type, data, ord)
  RETURNING position, version, partition, partition_key, recorded_at)`

// resultOneSQL is the final SELECT of the statements for one stream. If nothing was inserted, it returns the stream's
// version and whether the stream is closed.
const resultOneSQL = `
SELECT array_agg(position), max(position), min(partition), min(partition_key), min(recorded_at),
       CASE WHEN count(*) = 0 THEN (SELECT s.version FROM {schema}.streams s WHERE s.stream_id = $1) END,
       CASE WHEN count(*) = 0 THEN (SELECT s.closed FROM {schema}.streams s WHERE s.stream_id = $1) END
  FROM ins`

// A statement for one stream begins by updating or inserting the stream's row. Its last parameters are the expected
// version and those of followsSQL, or the partition and partition key of a new stream. The numbers of these parameters
// differ between variants, so the SQL is split where the numbers are inserted.
const (
	updateStreamPrefix = `
WITH h AS (
  UPDATE {schema}.streams SET version = version + $2::int, last_event_id = ($4::uuid[])[$2::int]
   WHERE stream_id = $1 AND version = `
	updateStreamSuffix = `::bigint AND version > 0 AND NOT closed AND ` + noStoredIDs + `
     AND ` + followsSQL + `
  RETURNING version - $2::int AS base, partition, partition_key, coalesce($3::timestamptz, clock_timestamp()) AS at),`

	createStreamPrefix = `
WITH h AS (
  INSERT INTO {schema}.streams AS s (stream_id, version, partition, partition_key, floor_position, last_event_id)
  VALUES ($1, $2::int, `
	createStreamMiddle = `::int, `
	createStreamSuffix = `::text, coalesce(pg_sequence_last_value('{schema}.log_position'::regclass), 0), ($4::uuid[])[$2::int])
  ON CONFLICT (stream_id) DO UPDATE SET version = excluded.version, partition = excluded.partition,
         partition_key = excluded.partition_key, floor_position = excluded.floor_position, last_event_id = excluded.last_event_id
     WHERE s.version = 0 AND NOT s.closed
  RETURNING 0::bigint AS base, s.partition, s.partition_key, coalesce($3::timestamptz, clock_timestamp()) AS at),`
)

const (
	// appendExistingSQL appends to a stream at version $15, which is not 0.
	appendExistingSQL = updateStreamPrefix + `$15` + updateStreamSuffix + insertOneSQL + resultOneSQL

	// appendNewSQL creates a stream in partition $15 with partition key $16. An existing row at version 0 is only a
	// placeholder for locking.
	appendNewSQL = createStreamPrefix + `$15` + createStreamMiddle + `$16` + createStreamSuffix + insertOneSQL + resultOneSQL
)

// insertManySQL appends to several streams if all expected versions match, and otherwise does nothing. An earlier
// statement locks the streams. A single statement for both would see the versions from before it waited for the locks.
//
// $1 to $6 have one element per stream: ID, kind of expected version (0 exact, 1 exists, 2 any), expected version,
// number of events (0 if only the version is checked), partition and partition key. $7 is the time or NULL. $8 to $20
// have one element per event: its stream, its number within the write (from 1), and then its columns. Positions follow
// the order of the events. The named parameters have one element per stream.
const insertManySQL = `
WITH w AS MATERIALIZED (
  SELECT u.ord, u.stream_id, u.n, u.partition, u.partition_key, s.version AS actual, s.closed,
         CASE WHEN s.version = u.expected AND coalesce(u.followed, s.last_event_id) IS DISTINCT FROM s.last_event_id
              THEN NOT {schema}.is_event(u.stream_id, s.version, u.followed, ($position::bigint[])[u.ord]) ELSE false END AS replaced,
         CASE u.kind WHEN 0 THEN s.version = u.expected WHEN 1 THEN s.version > 0 ELSE true END
         AND NOT (s.closed AND u.n > 0) AS ok
    FROM unnest($1::text[], $2::int[], $3::bigint[], $4::int[], $5::int[], $6::text[], $followed::uuid[]) WITH ORDINALITY
         AS u(stream_id, kind, expected, n, partition, partition_key, followed, ord)
    LEFT JOIN LATERAL (SELECT x.version, x.closed, x.last_event_id FROM {schema}.streams x WHERE x.stream_id = u.stream_id LIMIT 1) s ON true),
verdict AS MATERIALIZED (
  SELECT coalesce(bool_and(coalesce(w.ok, false) AND NOT w.replaced), false) AND ` + noStoredIDs + ` AS ok,
         coalesce($7::timestamptz, clock_timestamp()) AS at,
         coalesce(pg_sequence_last_value('{schema}.log_position'::regclass), 0) AS drawn
    FROM w),
h AS (
  INSERT INTO {schema}.streams AS s (stream_id, version, partition, partition_key, floor_position, last_event_id)
  SELECT w.stream_id, w.n, w.partition, w.partition_key, v.drawn, ($last::uuid[])[w.ord] FROM w, verdict v WHERE v.ok AND w.n > 0
  ON CONFLICT (stream_id) DO UPDATE SET version = s.version + excluded.version, last_event_id = excluded.last_event_id,
         partition      = CASE WHEN s.version = 0 THEN excluded.partition      ELSE s.partition      END,
         partition_key  = CASE WHEN s.version = 0 THEN excluded.partition_key  ELSE s.partition_key  END,
         floor_position = CASE WHEN s.version = 0 THEN excluded.floor_position ELSE s.floor_position END
  RETURNING s.stream_id, s.version, s.partition, s.partition_key),
b AS MATERIALIZED (SELECT h.stream_id, h.version - w.n AS base, h.partition, h.partition_key FROM h JOIN w USING (stream_id)),
ins AS (
  INSERT INTO {schema}.events (version, recorded_at, id, partition, schema_version, flags, stream_id, partition_key,
         type, content_type, tenant, correlation_id, causation_id, actor, headers, data)
  SELECT z.version, z.at, z.id, z.partition, z.schema_version, z.flags, z.stream_id, z.partition_key,
         z.type, z.content_type, z.tenant, z.correlation_id, z.causation_id, z.actor, z.headers, z.data
    FROM (SELECT b.base + e.off AS version, v.at, b.partition, b.partition_key, e.*
            FROM verdict v,
                 unnest($8::text[], $9::int[], $10::uuid[], $11::text[], $12::text[], $13::int[], $14::int[], $15::text[], $16::text[],
                        $17::text[], $18::text[], $19::bytea[], $20::bytea[]) WITH ORDINALITY
                 AS e(stream_id, off, id, type, content_type, schema_version, flags, tenant, correlation_id, causation_id, actor,
                      headers, data, ord)
            JOIN b USING (stream_id)
           ORDER BY e.ord) z
  RETURNING stream_id, position, partition, partition_key),`

const appendManySQL = insertManySQL + `
r AS MATERIALIZED (
  SELECT stream_id, array_agg(position) AS p, max(position) AS last, min(partition) AS partition, min(partition_key) AS partition_key
    FROM ins GROUP BY stream_id)` + resultManySQL

// resultManySQL is the final SELECT of the statements for several streams. It returns one row per write.
const resultManySQL = `
SELECT w.ord, w.actual, w.closed, w.replaced, v.ok, coalesce(r.partition, w.partition), r.partition_key, v.at, r.p, r.last
  FROM w CROSS JOIN verdict v LEFT JOIN r USING (stream_id)
 ORDER BY w.ord`

package projection

// progressSQL returns the state and progress of the projections ($1, $2) in the partitions of a token ($3, $4).
const progressSQL = `
SELECT (SELECT epoch::text FROM {schema}.store), r.consumer, r.version, coalesce(c.kind, ''), coalesce(c.state, ''), coalesce(c.reason, ''),
       coalesce(c.since, 'epoch'), coalesce(a.reached, false), coalesce(a.have, 0),
       coalesce(a.owned, false),
       EXISTS (SELECT FROM {schema}.parked p JOIN unnest($3::int[], $4::bigint[]) AS m(partition, position)
                           ON m.partition = p.partition AND p.first_position <= m.position
                WHERE p.consumer = r.consumer AND p.version = r.version),
       EXISTS (SELECT FROM {schema}.store s, unnest($4::bigint[]) AS m(position)
                WHERE s.singleton AND CASE WHEN s.timeline <> nullif({schema}.wal_timeline(), 0) THEN {schema}.log_end(m.position - 1) < m.position
                                           WHEN m.position <= s.timeline_start THEN {schema}.position_lost(m.position) END),
       coalesce(v.role = 'active', true),
       CASE WHEN c.kind <> 'inline' THEN NULL WHEN v.backfilled < v.target THEN v.backfilled + 1
            ELSE (SELECT min(p.position) FROM {schema}.projection_pending p WHERE p.consumer = r.consumer AND p.version = r.version) END
  FROM unnest($1::text[], $2::int[]) AS r(consumer, version)
  LEFT JOIN LATERAL (SELECT * FROM {schema}.consumers c WHERE c.consumer = r.consumer AND c.version = r.version LIMIT 1) c ON true
  LEFT JOIN {schema}.projection_versions v ON v.consumer = r.consumer AND v.version = r.version
  LEFT JOIN LATERAL (
    SELECT bool_and(greatest(s.floor, k.applied, 0) >= m.position) AS reached, min(greatest(s.floor, k.applied, 0)) AS have,
           bool_and(s.expires_at > clock_timestamp()) AS owned
      FROM unnest($3::int[], $4::bigint[]) AS m(partition, position)
      LEFT JOIN {schema}.segments s ON s.consumer = r.consumer AND s.version = r.version
           AND m.partition BETWEEN s.first_partition AND s.last_partition
      LEFT JOIN {schema}.checkpoints k ON k.consumer = r.consumer AND k.version = r.version AND k.topic = '' AND k.partition = m.partition) a ON true`

// headSQL reports whether the log reaches position $1. Like the log's head, it covers every table that takes positions.
// It uses max, which reads the index from its end; with EXISTS the planner may scan a table that was never analyzed.
const headSQL = `
SELECT (SELECT max(position) FROM {schema}.events WHERE position >= $1::bigint) IS NOT NULL
    OR (SELECT max(first_position) FROM {schema}.outbox WHERE first_position >= $1::bigint) IS NOT NULL`

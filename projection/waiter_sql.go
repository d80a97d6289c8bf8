package projection

import (
	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/projection/standby"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// waitProgressSQL returns the state and progress of the projections ($1, $2) in the partitions of a token ($3, $4). The
// subqueries hide the lengths of the arrays from the planner. With them in view, a custom plan would always seem cheaper
// than the generic one, and PostgreSQL would plan the statement on every call. OFFSET keeps it from hashing the
// blocked keys of all consumers. The last column is true for an inline projection on a standby, or on a promoted server
// that has not yet recorded which commits it lacks.
var waitProgressSQL = `
SELECT (SELECT epoch::text FROM {schema}.store), r.consumer, r.version, coalesce(c.kind, ''), coalesce(c.state, ''), coalesce(c.reason, ''),
       coalesce(c.since, 'epoch'), coalesce(a.reached, false), coalesce(a.have, 0),
       coalesce(a.owned, false),
       EXISTS (SELECT FROM {schema}.parked p JOIN unnest((SELECT $3::int[]), (SELECT $4::bigint[])) AS m(partition, position)
                           ON m.partition = p.partition AND p.first_position <= m.position
                WHERE p.consumer = r.consumer AND p.version = r.version OFFSET 0)
       OR EXISTS (SELECT FROM {schema}.parked p WHERE p.consumer = r.consumer AND p.version = r.version AND ` + control.BlocksTenantSQL + ` OFFSET 0),
       EXISTS (` + parking.HoldersSQL("r.consumer", "r.version") + ` OFFSET 0),
       EXISTS (SELECT FROM {schema}.store s, unnest((SELECT $4::bigint[])) AS m(position)
                WHERE s.singleton AND CASE WHEN s.timeline <> nullif({schema}.server_timeline(), 0) THEN {schema}.log_end(m.position - 1) < m.position
                                           WHEN m.position <= s.timeline_start THEN {schema}.position_lost(m.position) END),
       coalesce(v.role = 'active', true),
       CASE WHEN c.kind <> 'inline' THEN NULL WHEN v.backfilled < v.target THEN v.backfilled + 1
            ELSE (SELECT min(p.position) FROM {schema}.projection_pending p WHERE p.consumer = r.consumer AND p.version = r.version) END,
       ` + standby.ServerSQL + `, pg_is_in_recovery(),
       CASE WHEN c.kind = 'inline' THEN pg_is_in_recovery() OR (SELECT {schema}.server_timeline() NOT IN (0, timeline) FROM {schema}.store)
            ELSE false END
  FROM unnest((SELECT $1::text[]), (SELECT $2::int[])) AS r(consumer, version)
  LEFT JOIN LATERAL (SELECT * FROM {schema}.consumers c WHERE c.consumer = r.consumer AND c.version = r.version LIMIT 1) c ON true
  LEFT JOIN {schema}.projection_versions v ON v.consumer = r.consumer AND v.version = r.version
  LEFT JOIN LATERAL (
    SELECT bool_and(greatest(s.floor, k.applied, 0) >= m.position) AS reached, min(greatest(s.floor, k.applied, 0)) AS have,
           bool_and(s.expires_at > clock_timestamp()) AS owned
      FROM unnest((SELECT $3::int[]), (SELECT $4::bigint[])) AS m(partition, position)
      LEFT JOIN {schema}.segments_of(r.consumer, r.version) s ON m.partition BETWEEN s.first_partition AND s.last_partition
      LEFT JOIN {schema}.checkpoints k ON k.consumer = r.consumer AND k.version = r.version AND k.topic = '' AND k.partition = m.partition) a ON true`

// waitInlineSQL is a cheap form of [waitProgressSQL] for the usual wait for an inline view ($1, $2). It returns a
// row if that version is active and has no queued event up to position $5, on a primary of the epoch $3 that has had
// no failover since position $4.
const waitInlineSQL = `
SELECT ` + standby.ServerSQL + ` FROM {schema}.store s
 WHERE s.singleton AND s.epoch = $3::uuid AND s.timeline_start < $4 AND NOT pg_is_in_recovery() AND {schema}.server_timeline() IN (0, s.timeline)
   AND EXISTS (SELECT FROM {schema}.consumers WHERE consumer = $1 AND version = $2 AND kind = 'inline')
   AND EXISTS (SELECT FROM {schema}.projection_versions WHERE consumer = $1 AND version = $2 AND role = 'active' AND backfilled >= target)
   AND (SELECT min(position) <= $5 FROM {schema}.projection_pending WHERE consumer = $1 AND version = $2) IS NOT TRUE`

// waitUsualSQL is a cheap form of [waitProgressSQL] for the usual wait for a projection ($1, $2) that is not inline. It
// returns a row if one checkpoint decides a wait for the positions from $4 to $5 of the epoch $3. The version must then be
// active, run in one segment and have no key blocked up to $5, and there must have been no failover since $4.
var waitUsualSQL = `
SELECT ` + standby.ServerSQL + `, pg_is_in_recovery(), g.floor, g.expires_at > clock_timestamp()
  FROM {schema}.store s, {schema}.segments_of($1, $2) g
 WHERE s.singleton AND s.epoch = $3::uuid AND s.timeline_start < $4 AND {schema}.server_timeline() IN (0, s.timeline)
   AND g.first_partition = 0 AND g.last_partition >= s.partitions - 1
   AND EXISTS (SELECT FROM {schema}.consumers WHERE consumer = $1 AND version = $2 AND kind = 'projection' AND state = 'running')
   AND EXISTS (SELECT FROM {schema}.projection_versions WHERE consumer = $1 AND version = $2 AND role = 'active')
   AND (SELECT min(first_position) <= $5 FROM {schema}.parked WHERE consumer = $1 AND version = $2) IS NOT TRUE
   AND NOT EXISTS (` + parking.HoldersSQL("$1", "$2") + `)
   AND (g.floor >= $5 OR NOT EXISTS (SELECT FROM {schema}.checkpoints WHERE consumer = $1 AND version = $2))`

// waitHeadSQL reports whether the log reaches position $1, or may still reach it by replay. It checks both events and outbox,
// because both tables use log positions. It uses max, which reads the index from its end; with EXISTS the planner may
// scan a table that was never analyzed.
var waitHeadSQL = `
SELECT pg_is_in_recovery()
    OR (SELECT max(position) FROM {schema}.events WHERE position >= $1::bigint) IS NOT NULL
    OR (SELECT max(first_position) FROM {schema}.outbox WHERE first_position >= $1::bigint) IS NOT NULL`

// waitParkedSQL selects the blocked keys that may affect a token, typically a tiny share of a partition's blocked keys.
// Explicit partition keys are looked up in a partial index, which is usually empty. A key that will resume without an
// operator (see [versions.ResumesSQL]) is reported as draining. The keys of other tenants than $8 count only if the token
// names their streams. A key that blocks a whole tenant is returned for each partition of the token, and a
// backlog for those that it covers. So is a key for which the projection or the tenant waits, with the position of that commit.
var waitParkedSQL = `
WITH p AS MATERIALIZED (
  SELECT p.consumer, p.version, p.topic, p.sequence, p.partition, p.state, p.first_position, p.since, p.due_at,
         p.partition = ANY ($5::int[]) OR p.hash IS NULL AS unlisted,
         EXISTS (SELECT FROM unnest($6::int[], $7::bigint[]) AS h(partition, hash) WHERE h.partition = p.partition AND h.hash = p.hash) AS named, false AS holds
    FROM unnest($3::int[], $4::bigint[]) AS m(partition, position)
    JOIN {schema}.parked p ON p.consumer = $1 AND p.version = $2 AND p.partition = m.partition AND p.first_position <= m.position
                          AND p.last_partition IS NULL
  UNION ALL
  SELECT p.consumer, p.version, p.topic, p.sequence, m.partition, p.state, p.first_position, p.since, p.due_at, true, false, false
    FROM unnest($3::int[], $4::bigint[]) AS m(partition, position)
    JOIN {schema}.parked p ON p.consumer = $1 AND p.version = $2 AND ` + control.BlocksTenantSQL + ` AND p.first_position <= m.position
                          AND (p.last_partition IS NULL OR m.partition BETWEEN p.partition AND p.last_partition)
  UNION ALL
  SELECT $1, $2, '', h.sequence, m.partition, h.state, h.holds_from, h.since, h.due_at, true, h.tenant IS NULL, true
    FROM unnest($3::int[], $4::bigint[]) AS m(partition, position) JOIN (` + parking.HoldersSQL("$1", "$2") + `) h ON h.holds_from <= m.position)
SELECT p.topic, p.sequence, p.partition, CASE WHEN ` + versions.ResumesSQL + ` THEN 'draining' ELSE p.state END,
       p.first_position, p.since, p.due_at, k.keyed OR p.holds OR ` + control.BlocksTenantSQL + `, p.holds
  FROM p, LATERAL (SELECT EXISTS (SELECT FROM {schema}.streams s WHERE s.partition_key <> '')
                      AND EXISTS (SELECT FROM {schema}.streams s WHERE s.partition_key = p.sequence AND s.partition_key <> '') AS keyed) k
 WHERE p.named OR ($8::text = '' OR ` + tenantsql.OwnsSQL("$8", "substr(p.sequence, strpos(p.sequence, '-') + 1)") + ` OR NOT ` + tenantsql.HasTenantsSQL + `)
                  AND (p.unlisted OR k.keyed)
 ORDER BY p.first_position`

// openLetterSQL returns the dead letter that blocks a key.
var openLetterSQL = `SELECT letter, position FROM (` + parking.OpenOfKeySQL("$1", "$2", "$3", "$4") + `) l ORDER BY position LIMIT 1`

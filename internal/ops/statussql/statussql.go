// Package statussql holds the queries on the head of the log and its consumers, which the store and the overview share.
package statussql

import "github.com/daybook-go/daybook/internal/worker/registry"

// OldestUnsent selects the time of the oldest message that the relay segment g has not sent. It reads the first such
// message of each partition by index, starting at the block of positions that contains the checkpoint. BETWEEN keeps
// the planner off the primary key, which it would scan in full for each empty partition.
const OldestUnsent = `
         (SELECT min(m.recorded_at) FROM generate_series(g.first_partition, g.last_partition) AS p(n), LATERAL (
            SELECT o.recorded_at FROM {schema}.outbox o
             WHERE o.partition BETWEEN p.n AND p.n AND o.first_position >= (g.floor >> 12) << 12 AND o.last_position > g.floor AND o.first_position <= $1::bigint
             ORDER BY o.partition, o.first_position LIMIT 1) m)`

// Consumers returns one row per segment. $1 is the safe head. For a consumer of a topic it scans at most 1,000 outbox
// rows, and learns from the relay's last sent messages whether more follow.
const Consumers = `
WITH aside AS MATERIALIZED (SELECT consumer, version, partition, count(*) AS n FROM {schema}.parked GROUP BY consumer, version, partition)
SELECT c.consumer, c.version, c.kind, coalesce(g.segment, 0), c.state,
       CASE WHEN c.state = 'running' AND g.owner = '` + registry.NeedsNewerCode + `' THEN g.owner ELSE c.reason END, c.since,
       CASE WHEN g.expires_at > statement_timestamp() THEN g.owner ELSE '' END, coalesce(g.floor, $1::bigint),
       CASE WHEN g.floor < $1::bigint AND c.kind = 'relay' THEN` + OldestUnsent + `
            WHEN g.floor < $1::bigint AND c.source LIKE 'topic %' THEN
         (SELECT coalesce(min(x.recorded_at) FILTER (WHERE x.topic = substr(c.source, 7)),
                          CASE WHEN count(*) = 1000 AND EXISTS (SELECT FROM {schema}.outbox_tails t
                                      WHERE t.consumer = 'outbox-relay' AND t.topic = substr(c.source, 7) AND t.position > g.floor) THEN max(x.recorded_at) END)
            FROM (SELECT o.recorded_at, o.topic FROM {schema}.outbox o
                   WHERE o.first_position >= (g.floor >> 12) << 12 AND o.last_position > g.floor AND o.first_position <= $1::bigint
                   ORDER BY o.first_position LIMIT 1000) x)
            WHEN g.floor < $1::bigint THEN
         (SELECT e.recorded_at FROM {schema}.events e WHERE e.position > g.floor AND e.position <= $1::bigint ORDER BY e.position LIMIT 1) END,
       (SELECT coalesce(sum(a.n), 0)::bigint FROM aside a WHERE a.consumer = c.consumer AND a.version = c.version
           AND a.partition BETWEEN g.first_partition AND g.last_partition),
       CASE WHEN g.expires_at <= statement_timestamp() THEN greatest(g.expires_at, g.committed_at, c.since) END
  FROM {schema}.consumers c LEFT JOIN {schema}.segments g USING (consumer, version)
 ORDER BY c.consumer, c.version, g.segment`

package postgres

import (
	"github.com/daybook-go/daybook/internal/ops/statussql"
)

// probeSQL writes an event and rolls it back. The payload cannot be compressed and exceeds a page, so it needs space. The
// category is the only one that needs no tenant.
const probeSQL = `
BEGIN;
SET LOCAL lock_timeout = '1s';
INSERT INTO {schema}.streams SELECT * FROM {schema}.streams WHERE false;
INSERT INTO {schema}.outcomes SELECT * FROM {schema}.outcomes WHERE false;
UPDATE {schema}.streams SET version = version WHERE false;
INSERT INTO {schema}.events (version, id, partition, stream_id, type, data)
SELECT 1, gen_random_uuid(), 0, 'daybook_deletion-' || gen_random_uuid(), 'daybook.probe', string_agg(uuid_send(gen_random_uuid()), '') FROM generate_series(1, 1024);
ROLLBACK`

// relayHealthSQL returns the state of the relay, its segments without an owner, and the age of the unsent messages.
const relayHealthSQL = `
SELECT c.state, c.reason, c.since, count(*), count(*) FILTER (WHERE x.absent), min(x.segment) FILTER (WHERE x.absent AND x.age > 0),
       coalesce(max(x.age), 0)::double precision, coalesce(max(x.age) FILTER (WHERE x.absent), 0)::double precision
  FROM {schema}.consumers c, LATERAL (
    SELECT g.segment, g.expires_at < clock_timestamp() AS absent, greatest(extract(epoch FROM clock_timestamp() -` + statussql.OldestUnsent + `), 0) AS age
      FROM {schema}.segments g WHERE g.consumer = c.consumer AND g.version = c.version) x
 WHERE c.consumer = 'outbox-relay' AND c.kind = 'relay'
 GROUP BY c.state, c.reason, c.since`

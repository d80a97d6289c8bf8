package dispatchsql

// IsUnfinished is true if the outbox row e is a command that has yet to run.
const IsUnfinished = `e.topic = 'commands' AND e.data IS NOT NULL
   AND (SELECT o.finished_at FROM {schema}.operations o WHERE o.id = e.id) IS NULL
   AND coalesce((SELECT c.state FROM {schema}.saga_commands c WHERE c.command = e.id), 'sent') = 'sent'`

const (
	Paused = `SELECT name FROM {schema}.tenants WHERE state <> 'active' AND state IN ('suspended', 'leaving', 'arriving')`

	// LockSuspended delays a resumption, so that no new command overtakes the copies.
	LockSuspended = `SELECT FROM {schema}.tenants WHERE name = $1 AND state = 'suspended' FOR SHARE`

	Requeue = `
INSERT INTO {schema}.outbox (first_position, last_position, partition, topic, key, id, type, schema_version, content_type, flags,
                             tenant, correlation_id, causation_id, actor, headers, data)
SELECT m.position, m.position, partition, topic, key, id, type, schema_version, content_type, flags, tenant, correlation_id, causation_id, actor, headers, data
  FROM (SELECT nextval('{schema}.log_position') AS position, e.* FROM (
        SELECT * FROM (SELECT DISTINCT ON (e.id) e.* FROM {schema}.outbox e WHERE e.tenant = $1 AND e.first_position > $2 AND ` + IsUnfinished + `
                        ORDER BY e.id, e.first_position) e ORDER BY e.first_position) e OFFSET 0) m`
)

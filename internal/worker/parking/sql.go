package parking

const insertKeySQL = `
INSERT INTO {schema}.parked (consumer, version, topic, sequence, partition, state, due_at, first_position, last_position, previous, queued, since, hash,
       last_partition, holds_from)
VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, nullif($15::bigint, 0))`

// keyRowSQL finds a row with a range and an ORDER BY that only the primary key satisfies. Two indexes begin with the
// same columns, and with an equality the planner picks either if it believes that the table is empty. The lock on the
// segment keeps the ctid valid.
const keyRowSQL = `(SELECT k.at FROM (
    SELECT x.ctid AS at, x.sequence FROM {schema}.parked x
     WHERE x.consumer = $1 AND x.version = $2 AND x.topic = $3 AND x.sequence >= $4
     ORDER BY x.sequence LIMIT 1) k WHERE k.sequence = $4)`

const updateKeySQL = `
UPDATE {schema}.parked SET state = $5, due_at = $6, first_position = $7, last_position = $8, previous = $9, queued = $10,
       holds_from = nullif($11::bigint, 0)
 WHERE ctid = ` + keyRowSQL

const deleteKeySQL = `DELETE FROM {schema}.parked WHERE ctid = ` + keyRowSQL

const countSkippedSQL = `
UPDATE {schema}.parked p SET queued = v.queued, last_position = v.last
  FROM (SELECT k.at, u.queued, u.last
          FROM unnest($3::text[], $4::text[], $5::bigint[], $6::bigint[]) AS u(topic, sequence, queued, last),
               LATERAL (SELECT x.ctid AS at, x.sequence FROM {schema}.parked x
                         WHERE x.consumer = $1 AND x.version = $2 AND x.topic = u.topic AND x.sequence >= u.sequence
                         ORDER BY x.sequence LIMIT 1) k
         WHERE k.sequence = u.sequence) v
 WHERE p.ctid = v.at`

// parkSQL reopens an existing dead letter and keeps its first failure. It rewrites the message, because an inbox may
// have received another message at the same position from an earlier history of the publisher.
const parkSQL = `
INSERT INTO {schema}.letters AS l (letter, state, kind, attempts, round, fingerprint, errors, first_errors, first_failed_at,
         last_failed_at, handler, program, consumer, version, topic, sequence, partition, position,
         id, stream_id, stream_version, type, schema_version, flags, content_type, tenant, correlation_id, causation_id, actor,
         headers, data, recorded_at)
VALUES ($1, $2, $3, 1, $4, $5, $6, $6, $7, $7, $8, $9, $10, $11, $12, $13, $14, $15,
        $16, $17, $18, $19, $20, $21, $22, $23, $24, $25, $26, $27, $28, $29)
ON CONFLICT (letter) DO UPDATE
   SET state = excluded.state, kind = excluded.kind, attempts = l.attempts + 1, round = excluded.round, fingerprint = excluded.fingerprint,
       errors = excluded.errors, last_failed_at = excluded.last_failed_at, handler = excluded.handler, program = excluded.program,
       closed_at = NULL, closed_by = '', reason = '', sequence = excluded.sequence, partition = excluded.partition, id = excluded.id,
       stream_id = excluded.stream_id, stream_version = excluded.stream_version, type = excluded.type,
       schema_version = excluded.schema_version, flags = excluded.flags, content_type = excluded.content_type, tenant = excluded.tenant,
       correlation_id = excluded.correlation_id, causation_id = excluded.causation_id, actor = excluded.actor,
       headers = excluded.headers, data = excluded.data, recorded_at = excluded.recorded_at`

// failedSQL and closeSQL do not name the open states. If they did, a planner that believes that the table is empty
// would scan the whole index of open dead letters.
const failedSQL = `
UPDATE {schema}.letters
   SET state = $2, kind = $3, attempts = attempts + 1, round = $4, fingerprint = $5, errors = $6, last_failed_at = $7, handler = $8, program = $9
 WHERE letter = $1 AND closed_at IS NULL`

const closeSQL = `
UPDATE {schema}.letters SET state = $3, closed_at = $2 WHERE letter = $1 AND closed_at IS NULL`

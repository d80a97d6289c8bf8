package parking

import (
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
)

// The operations in this file change a consumer's rows without its lease. The caller locks the consumer's segments in
// an earlier statement and increments their parked_rev in the same transaction.

// By identifies the operator who made a change, and the reason.
type By struct{ Actor, Reason string }

// Audit records an operator's action. deadLetter and redrive may be [uuid.Nil].
func (o Owner) Audit(b *pgx.Batch, action string, deadLetter, redrive uuid.UUID, by By) {
	nullable := func(id uuid.UUID) uuid.NullUUID { return uuid.NullUUID{UUID: id, Valid: id != uuid.Nil} }
	o.queue(b, auditSQL, action, nullable(deadLetter), nullable(redrive), by.Actor, by.Reason)
}

// Reset unblocks all keys of a consumer that restarts from the beginning, and closes its dead letters as taken over.
func (o Owner) Reset(b *pgx.Batch, by By) { o.queue(b, resetSQL, by.Actor, by.Reason) }

// DiscardAfter discards an inbox's dead letters and queued messages after a position, where the publisher's history ended.
func (o Owner) DiscardAfter(b *pgx.Batch, at eventstore.Position, by By) {
	o.queue(b, discardAfterSQL, at.Ordinal(), by.Actor, by.Reason)
	o.queue(b, truncateSQL, at.Ordinal())
}

// DiscardThrough discards an inbox's dead letters and queued messages up to a position. A negative partition means all.
func (o Owner) DiscardThrough(b *pgx.Batch, partition int, at eventstore.Position, by By) {
	o.queue(b, discardThroughSQL, partition, at.Ordinal(), by.Actor, by.Reason)
	o.queue(b, resumeAfterSQL, partition, at.Ordinal())
}

// queue adds a statement whose first parameters are the consumer and its version.
func (o Owner) queue(b *pgx.Batch, sql string, args ...any) *pgx.QueuedQuery {
	return b.Queue(o.sql(sql), append([]any{o.Consumer, o.Version}, args...)...)
}

const auditSQL = `
INSERT INTO {schema}.letter_actions (consumer, version, what, letter, redrive, actor, reason) VALUES ($1, $2, $3, $4, $5, $6, $7)`

const resetSQL = `
WITH released AS (DELETE FROM {schema}.parked WHERE consumer = $1 AND version = $2),
dropped AS (DELETE FROM {schema}.held WHERE consumer = $1 AND version = $2)
UPDATE {schema}.letters SET state = 'taken over', closed_at = clock_timestamp(), closed_by = $3, reason = $4
 WHERE consumer = $1 AND version = $2 AND state IN ('retrying', 'parked')`

const discardAfterSQL = `
WITH released AS (DELETE FROM {schema}.parked WHERE consumer = $1 AND version = $2 AND topic = '' AND first_position > $3),
dropped AS (DELETE FROM {schema}.held WHERE consumer = $1 AND version = $2 AND topic = '' AND position > $3)
UPDATE {schema}.letters SET state = 'discarded', closed_at = clock_timestamp(), closed_by = $4, reason = $5
 WHERE consumer = $1 AND version = $2 AND topic = '' AND state IN ('retrying', 'parked') AND position > $3`

// truncateSQL shortens the queues of keys that were blocked before the position.
const truncateSQL = `
UPDATE {schema}.parked p
   SET last_position = least(p.last_position, $3), queued = (SELECT count(*) FROM {schema}.held h
         WHERE h.consumer = $1 AND h.version = $2 AND h.topic = '' AND h.sequence = p.sequence),
       state = CASE WHEN l.some THEN p.state ELSE 'draining' END, due_at = CASE WHEN l.some THEN p.due_at END
  FROM {schema}.parked x, LATERAL (SELECT EXISTS (SELECT FROM {schema}.letters l
         WHERE l.consumer = $1 AND l.version = $2 AND l.topic = '' AND l.sequence = x.sequence AND l.state IN ('retrying', 'parked')) AS some) l
 WHERE x.consumer = $1 AND x.version = $2 AND x.topic = '' AND x.last_position > $3
   AND p.consumer = $1 AND p.version = $2 AND p.topic = '' AND p.sequence = x.sequence`

const inPartition = `consumer = $1 AND version = $2 AND topic = '' AND ($3 < 0 OR partition = $3)`

const discardThroughSQL = `
WITH released AS (DELETE FROM {schema}.parked WHERE ` + inPartition + ` AND last_position <= $4),
dropped AS (DELETE FROM {schema}.held WHERE ` + inPartition + ` AND position <= $4)
UPDATE {schema}.letters SET state = 'discarded', closed_at = clock_timestamp(), closed_by = $5, reason = $6
 WHERE ` + inPartition + ` AND state IN ('retrying', 'parked') AND position <= $4`

// resumeAfterSQL drains the keys that still have messages queued after the position.
const resumeAfterSQL = `
UPDATE {schema}.parked p
   SET first_position = $4 + 1, state = 'draining', due_at = NULL, queued = (SELECT count(*) FROM {schema}.held h
         WHERE h.consumer = $1 AND h.version = $2 AND h.topic = '' AND h.sequence = p.sequence)
 WHERE ` + inPartition + ` AND first_position <= $4`

package parking

import (
	"context"
	"errors"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
)

// ErrDeferred parks an event in an inactive projection version because the active one has not emitted its effects yet.
// [Owner.RetryNow] matches its stored text, which must not change.
var ErrDeferred = errors.New("deferred: the active version has not processed this event; it is retried automatically")

// RetryNow gives the open dead letters of keys a new round of attempts. Nil means all keys. If deferredOnly is set, it
// retries only those that failed with [ErrDeferred]. The caller fences the consumer.
func (o Owner) RetryNow(b *pgx.Batch, keys []string, deferredOnly bool) {
	o.queue(b, `
WITH due AS (
  UPDATE {schema}.letters SET state = 'retrying', round = 0
   WHERE consumer = $1 AND version = $2 AND state IN ('retrying', 'parked')
     AND ($3::text[] IS NULL OR sequence = ANY ($3)) AND (NOT $4::bool OR $5::text = ANY (errors))
  RETURNING sequence)
UPDATE {schema}.parked SET state = 'retrying', due_at = clock_timestamp()
 WHERE consumer = $1 AND version = $2 AND sequence IN (SELECT sequence FROM due)`, keys, deferredOnly, ErrDeferred.Error())
}

// Purge deletes the dead letters and cancels the redrives of a deleted consumer, so that a new consumer with the same
// name and version does not inherit them.
func (o Owner) Purge(b *pgx.Batch) {
	o.queue(b, `DELETE FROM {schema}.letters WHERE consumer = $1 AND version = $2`)
	o.queue(b, cancelRedrivesSQL)
}

// ReplaceWith replaces the blocked keys, dead letters and discards of o with those of from, which is a rebuild of o. The
// caller fences both.
func (o Owner) ReplaceWith(ctx context.Context, tx pgx.Tx, from Owner) error {
	if err := o.InheritDiscards(ctx, tx, from); err != nil {
		return err
	}
	leftOut, err := o.ReadDiscards(ctx, tx)
	if err != nil {
		return err
	}
	var positions []int64
	if err := tx.QueryRow(ctx, o.sql(`SELECT array_agg(position) FROM {schema}.letters WHERE consumer = $1 AND version = $2`),
		from.Consumer, from.Version).Scan(&positions); err != nil {
		return err
	}
	ids := make(uuid.UUIDs, len(positions)) // an ID depends on the version
	for i, at := range positions {
		ids[i] = DeadLetterID(o, "", eventstore.PositionAt(at))
	}
	b := &pgx.Batch{}
	o.Reset(b, By{Actor: "rebuild", Reason: "the projection was rebuilt"})
	// The rebuild processed the other discarded events, so undoing their discards would apply them twice.
	if len(leftOut) == 0 {
		o.queue(b, takeOverDiscardedSQL)
	} else {
		o.queue(b, takeOverDiscardedSQL+notLeftOutSQL)
	}
	o.queue(b, `DELETE FROM {schema}.letters WHERE consumer = $1 AND version = $2 AND position = ANY ($3)`, positions)
	from.queue(b, moveDeadLettersSQL, o.Version, positions, ids.Strings())
	from.queue(b, `UPDATE {schema}.parked SET version = $3 WHERE consumer = $1 AND version = $2`, o.Version)
	from.queue(b, `UPDATE {schema}.held SET version = $3 WHERE consumer = $1 AND version = $2`, o.Version)
	from.queue(b, cancelRedrivesSQL)
	return tx.SendBatch(ctx, b).Close()
}

const takeOverDiscardedSQL = `UPDATE {schema}.letters SET state = 'taken over' WHERE consumer = $1 AND version = $2 AND state = 'discarded'`

const notLeftOutSQL = ` AND (` + messageKey + `) NOT IN (SELECT ` + messageKey + ` FROM {schema}.discards d WHERE d.consumer = $1 AND d.version = $2)`

const cancelRedrivesSQL = `
UPDATE {schema}.redrives SET state = 'cancelled', ended_at = clock_timestamp() WHERE consumer = $1 AND version = $2 AND state = 'running'`

// moveDeadLettersSQL moves dead letters to another version. It copies their audit trail, which is append-only.
const moveDeadLettersSQL = `
WITH moved AS MATERIALIZED (
  SELECT l.letter, u.id::uuid FROM unnest($4::bigint[], $5::text[]) AS u(position, id)
    JOIN {schema}.letters l ON l.consumer = $1 AND l.version = $2 AND l.topic = '' AND l.position = u.position),
audit AS (
  INSERT INTO {schema}.letter_actions (at, actor, what, consumer, version, letter, redrive, reason)
  SELECT a.at, a.actor, a.what, a.consumer, $3::int, m.id, a.redrive, a.reason
    FROM {schema}.letter_actions a JOIN moved m USING (letter) ORDER BY a.action)
UPDATE {schema}.letters l SET version = $3, letter = m.id FROM moved m WHERE l.letter = m.letter`

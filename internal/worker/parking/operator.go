package parking

import (
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Discard closes a dead letter as discarded and lets its key continue. It changes nothing and reports false if the
// stored state or attempts differ from l. The caller locks the segment first and increments its parked_rev.
func (o Owner) Discard(ctx context.Context, tx pgx.Tx, l DeadLetter, by By) (bool, error) {
	tag, err := tx.Exec(ctx, o.sql(discardSQL), l.ID, l.State, l.Attempts, by.Actor, by.Reason)
	if err != nil || tag.RowsAffected() == 0 {
		return false, err
	}
	b := &pgx.Batch{}
	o.queue(b, unblockSQL, l.Topic, l.PartitionKey, l.Message.Position.Ordinal()+1)
	o.Audit(b, "discard", l.ID, uuid.Nil, by)
	return true, tx.SendBatch(ctx, b).Close()
}

// Reopen reverses [Owner.Discard], and requires the same locking. It reports false if the attempts or the closing time
// differ from l. Other open dead letters of the key are closed and queued behind l; requeued counts them.
func (o Owner) Reopen(ctx context.Context, tx pgx.Tx, l DeadLetter, by By) (ok bool, requeued int64, err error) {
	tag, err := tx.Exec(ctx, o.sql(reopenSQL), l.ID, l.Attempts, l.ClosedAt)
	if err != nil || tag.RowsAffected() == 0 {
		return false, 0, err
	}
	tag, err = tx.Exec(ctx, o.sql(requeueSQL), o.Consumer, o.Version, l.Topic, l.PartitionKey, l.ID, by.Actor, "letter "+l.ID.String()+" was put back before it")
	if err != nil {
		return false, 0, err
	}
	b := &pgx.Batch{}
	o.queue(b, parkAgainSQL, l.Topic, l.PartitionKey, l.Partition, l.Message.Position.Ordinal(), tag.RowsAffected())
	o.Audit(b, "undo", l.ID, uuid.Nil, by)
	return true, tag.RowsAffected(), tx.SendBatch(ctx, b).Close()
}

// Plan describes a new redrive.
type Plan struct {
	ID        uuid.UUID
	Selection string
	// Query, with Args, returns one row whose column "letters" holds the dead letter IDs in redrive order. The IDs
	// never leave the server. Result is the select list that CreatePlan returns from that row.
	Query, Result       string
	Args                []any
	Rate                float64
	Canary, MaxFailures int // a MaxFailures of 0 means no limit
}

// CreatePlan stores a redrive, records it with each of its dead letters, and returns p.Result.
func (o Owner) CreatePlan(ctx context.Context, tx pgx.Tx, p Plan, by By) pgx.Row {
	var parts []any
	for _, arg := range []any{o.Consumer, o.Version, p.ID, by.Actor, by.Reason, p.Selection, p.Rate, p.Canary, p.MaxFailures} {
		p.Args = append(p.Args, arg)
		parts = append(parts, len(p.Args))
	}
	return tx.QueryRow(ctx, o.sql(fmt.Sprintf(createPlanSQL, append(parts, p.Query, p.Result)...)), p.Args...)
}

// CancelPlan cancels a redrive and reports whether it was running.
func CancelPlan(ctx context.Context, tx pgx.Tx, schema string, plan uuid.UUID, by By) (bool, error) {
	tag, err := tx.Exec(ctx, pgsql.Expand(cancelPlanSQL, schema), plan, by.Actor, by.Reason)
	return tag.RowsAffected() > 0, err
}

// Prune deletes up to limit closed dead letters and one finished redrive that are older than age. more reports that
// another call may delete more.
func Prune(ctx context.Context, tx pgx.Tx, schema string, age time.Duration, limit int64) (deleted int64, more bool, err error) {
	letters, err := tx.Exec(ctx, pgsql.Expand(pruneSQL, schema), age.Seconds(), limit)
	if err != nil {
		return 0, false, err
	}
	plans, err := tx.Exec(ctx, pgsql.Expand(pruneRedrivesSQL, schema), age.Seconds())
	return letters.RowsAffected(), letters.RowsAffected() == limit || plans.RowsAffected() > 0, err
}

const createPlanSQL = `
WITH selected AS MATERIALIZED (%[10]s),
items AS (
  INSERT INTO {schema}.redrive_items (redrive, item, letter, topic, sequence, partition)
  SELECT $%[3]d::uuid, u.item, l.letter, l.topic, l.sequence, l.partition
    FROM unnest((SELECT letters FROM selected)) WITH ORDINALITY AS u(letter, item),
         LATERAL (SELECT * FROM {schema}.letters x WHERE x.letter = u.letter LIMIT 1) l
  RETURNING letter),
plan AS (
  INSERT INTO {schema}.redrives (consumer, version, redrive, actor, reason, selection, rate, canary, most, items)
  VALUES ($%[1]d, $%d, $%d, $%d, $%d, $%d, $%d, $%d, $%d, (SELECT count(*) FROM items)) RETURNING *),
audited AS (
  INSERT INTO {schema}.letter_actions (consumer, version, redrive, actor, reason, what, letter)
  SELECT p.consumer, p.version, p.redrive, p.actor, p.reason, 'redrive', i.letter FROM plan p, items i)
SELECT %[11]s FROM selected`

const cancelPlanSQL = `
WITH r AS (UPDATE {schema}.redrives SET state = 'cancelled', ended_at = clock_timestamp() WHERE redrive = $1 AND state = 'running' RETURNING *)
INSERT INTO {schema}.letter_actions (consumer, version, redrive, actor, reason, what) SELECT consumer, version, redrive, $2, $3, 'cancel' FROM r`

const discardSQL = `
UPDATE {schema}.letters SET state = 'discarded', closed_at = clock_timestamp(), closed_by = $4, reason = $5
 WHERE letter = $1 AND state = $2 AND attempts = $3`

// unblockSQL releases a key whose queue is empty, and otherwise moves it to Draining. A key of the relay always drains,
// because the relay must first announce that the message was discarded. A queue that begins before the message keeps
// its start, and the table discards leaves the message out.
const unblockSQL = `
WITH gone AS (
  DELETE FROM {schema}.parked p WHERE p.consumer = $1 AND p.version = $2 AND p.topic = $3 AND p.sequence = $4 AND p.queued = 0
     AND p.consumer <> 'outbox-relay' AND NOT EXISTS (SELECT FROM {schema}.held h WHERE h.consumer = $1 AND h.version = $2 AND h.topic = $3 AND h.sequence = $4))
UPDATE {schema}.parked p SET state = 'draining', due_at = NULL, first_position = CASE WHEN p.first_position < $5::bigint - 1 THEN p.first_position ELSE $5 END
 WHERE p.consumer = $1 AND p.version = $2 AND p.topic = $3 AND p.sequence = $4
   AND (p.queued > 0 OR p.consumer = 'outbox-relay' OR EXISTS (SELECT FROM {schema}.held h WHERE h.consumer = $1 AND h.version = $2 AND h.topic = $3 AND h.sequence = $4))`

const reopenSQL = `
UPDATE {schema}.letters SET state = 'parked', round = 0, closed_at = NULL, closed_by = '', reason = ''
 WHERE letter = $1 AND state = 'discarded' AND attempts = $2 AND closed_at = $3`

const requeueSQL = `
UPDATE {schema}.letters SET state = 'behind', closed_at = clock_timestamp(), closed_by = $6, reason = $7
 WHERE consumer = $1 AND version = $2 AND topic = $3 AND sequence = $4 AND state IN ('retrying', 'parked') AND letter <> $5`

const parkAgainSQL = `
INSERT INTO {schema}.parked AS p (consumer, version, topic, sequence, partition, state, first_position, last_position, queued)
VALUES ($1, $2, $3, $4, $5, 'parked', $6, $6, $7)
ON CONFLICT (consumer, version, topic, sequence) DO UPDATE
   SET state = 'parked', due_at = NULL, first_position = excluded.first_position, last_position = greatest(p.last_position, excluded.last_position),
       queued = p.queued + excluded.queued`

const pruneSQL = `
DELETE FROM {schema}.letters d USING (
  SELECT letter FROM {schema}.letters WHERE closed_at < clock_timestamp() - make_interval(secs => $1)
   ORDER BY closed_at LIMIT $2::int FOR UPDATE SKIP LOCKED) k
 WHERE d.letter = k.letter AND d.closed_at IS NOT NULL AND d.state NOT IN ('retrying', 'parked')`

// pruneRedrivesSQL deletes one redrive at a time, because a redrive may have many items. There are few redrives.
const pruneRedrivesSQL = `
DELETE FROM {schema}.redrives r USING (
  SELECT redrive FROM {schema}.redrives
   WHERE state <> 'running' AND ended_at < clock_timestamp() - make_interval(secs => $1)
   ORDER BY ended_at LIMIT 1 FOR UPDATE SKIP LOCKED) k
 WHERE r.redrive = k.redrive AND r.state <> 'running'`

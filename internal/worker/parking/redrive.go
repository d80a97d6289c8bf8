package parking

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// RedriveItem is one dead letter of a redrive.
type RedriveItem struct {
	Redrive    uuid.UUID
	Number     int
	DeadLetter uuid.UUID
	Key
	Partition int
	// Position is that of the dead letter, or zero if that is closed.
	Position eventstore.Position
	// Begun reports that the item is running. A previous owner may have started it.
	Begun bool
	// Due is the earliest start that the redrive's rate allows.
	Due time.Time
}

// The final states of a redrive item.
const (
	ItemSucceeded = "succeeded"
	ItemFailed    = "failed"
	ItemSkipped   = "skipped" // its dead letter was no longer open
)

// maxItems limits the items that one poll returns per redrive.
const maxItems = 500

// minRate is the lowest effective rate, one item in eleven days. A lower one would overflow the due times.
const minRate = 1e-6

// RedrivePoll is the result of polling for redrives.
type RedrivePoll struct {
	// Items lists the items in the owner's partitions that are running or may start within a second, oldest redrive
	// first.
	Items []RedriveItem
	// Running reports that the consumer has a running redrive, in any partition.
	Running bool
	// ParkedRev is the segment's stored revision. If it differs from the owner's, the owner's [Set] is stale.
	ParkedRev int64
}

// PollRedrives reads the items of running redrives that belong to a segment. Canary items run one at a time, and the other
// items are returned only after every canary item has succeeded or been skipped.
func PollRedrives(ctx context.Context, q pgsql.DB, o Owner, segment, first, last int, now time.Time) (RedrivePoll, error) {
	var poll RedrivePoll
	rows, _ := q.Query(ctx, o.sql(pollRedrivesSQL), o.Consumer, o.Version, segment, first, last, now, maxItems)
	var redrive, deadLetter *uuid.UUID
	var item, partition *int
	var topic, key, state *string
	var rate *float64
	var from *time.Time
	var position int64
	n := map[uuid.UUID]int{}
	_, err := pgx.ForEachRow(rows, []any{&poll.ParkedRev, &redrive, &rate, &from, &item, &deadLetter, &topic, &key, &partition, &state, &position}, func() error {
		poll.Running = poll.Running || redrive != nil
		if item == nil {
			return nil
		}
		i := RedriveItem{Redrive: *redrive, Number: *item, DeadLetter: *deadLetter, Key: Key{*topic, *key}, Partition: *partition, Begun: *state == "running", Due: now}
		i.Position = eventstore.PositionAt(position)
		if !i.Begun && *rate > 0 {
			i.Due = latest(now, *from).Add(time.Duration(float64(n[*redrive]) / max(*rate, minRate) * float64(time.Second)))
			n[*redrive]++
		}
		poll.Items = append(poll.Items, i)
		return nil
	})
	if err != nil {
		return poll, fmt.Errorf("parking: poll the redrives of %q: %w", o.Consumer, err)
	}
	return poll, nil
}

// mayBegin reports whether an item may start now. If only the rate forbids it, retryAt is the time to ask again.
// Otherwise retryAt is zero: the item or its redrive has ended, or an earlier canary item has not succeeded yet. Canary
// items run one at a time across all owners, so that an unfixed bug fails only once.
func mayBegin(ctx context.Context, q pgsql.DB, o Owner, i RedriveItem, now time.Time) (may bool, retryAt time.Time, err error) {
	var next time.Time
	err = q.QueryRow(ctx, o.sql(itemSQL), i.Redrive, i.Number).Scan(&next)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return false, time.Time{}, nil
	case err != nil:
		return false, time.Time{}, fmt.Errorf("parking: read redrive %s: %w", i.Redrive, err)
	case next.After(now):
		return false, next, nil
	}
	return true, time.Time{}, nil
}

// Begin marks an item as running. The same transaction must record the result of its first attempt.
func (c *Changes) Begin(i RedriveItem, now time.Time) {
	i.Begun = true
	ch := c.changeFor(i.Key)
	ch.item, ch.setsItem = &i, true
	o := c.set.owner
	c.trailing = append(c.trailing, func(b *pgx.Batch) { b.Queue(o.sql(beginSQL), i.Redrive, i.Number, now) })
}

// End finishes an item as [ItemSucceeded], [ItemFailed] or [ItemSkipped]. It also ends the redrive if this was its last
// item or its failure limit is reached.
func (c *Changes) End(i RedriveItem, outcome string, now time.Time) {
	ch := c.changeFor(i.Key)
	ch.item, ch.setsItem = nil, true
	o := c.set.owner
	c.trailing = append(c.trailing, func(b *pgx.Batch) {
		b.Queue(o.sql(endSQL), i.Redrive, i.Number, outcome, now)
		c.countOutcome(b, i, outcome, now)
		b.Queue(o.sql(doneSQL), i.Redrive, now)
	})
}

// countOutcome adds a finished item to the counters of its redrive. For a failed item it locks the redrive first, so
// that exactly one of several owners sees it stop.
func (c *Changes) countOutcome(b *pgx.Batch, i RedriveItem, outcome string, now time.Time) {
	o := c.set.owner
	if outcome != ItemFailed {
		b.Queue(o.sql(countOutcomeSQL), i.Redrive, i.Number, outcome, now)
		return
	}
	var before, after string
	var failed int
	b.Queue(o.sql(lockRedriveSQL), i.Redrive).Query(func(rows pgx.Rows) error {
		_, err := pgx.ForEachRow(rows, []any{&before}, func() error { return nil })
		return err
	})
	b.Queue(o.sql(countOutcomeSQL), i.Redrive, i.Number, outcome, now).Query(func(rows pgx.Rows) error {
		_, err := pgx.ForEachRow(rows, []any{&after, &failed}, func() error { return nil })
		if err == nil && before == "running" && after == "stopped" {
			c.transitions.stopped = append(c.transitions.stopped, stoppedRedrive{i.Redrive, failed})
		}
		return err
	})
}

func latest(a, b time.Time) time.Time {
	if a.Before(b) {
		return b
	}
	return a
}

// pollRedrivesSQL always returns a row, with the segment's revision.
const pollRedrivesSQL = `
SELECT s.parked_rev, p.redrive, p.rate, p.next_at, i.item, i.letter, i.topic, i.sequence, i.partition, i.state,
       coalesce((SELECT CASE WHEN l.closed_at IS NULL THEN l.position END FROM {schema}.letters l WHERE l.letter = i.letter), 0)
  FROM {schema}.segments s
  LEFT JOIN LATERAL (
    SELECT r.redrive, r.rate, r.next_at, r.created_at, r.canary,
           EXISTS (SELECT FROM {schema}.redrive_items w WHERE w.redrive = r.redrive AND w.item <= r.canary
                      AND w.state NOT IN ('succeeded', 'skipped')) AS trying,
           EXISTS (SELECT FROM {schema}.redrive_items w WHERE w.redrive = r.redrive AND w.item <= r.canary
                      AND w.state = 'running') AS begun
      FROM {schema}.redrives r WHERE r.consumer = $1 AND r.version = $2 AND r.state = 'running'
     ORDER BY r.created_at, r.redrive LIMIT 10) p ON true
  LEFT JOIN LATERAL (
    (SELECT a.* FROM {schema}.redrive_items a
      WHERE a.redrive = p.redrive AND a.state = 'running' AND a.partition BETWEEN $4 AND $5 ORDER BY a.item LIMIT $7)
    UNION ALL
    (SELECT w.* FROM {schema}.redrive_items w
      WHERE w.redrive = p.redrive AND w.state = 'waiting' AND w.partition BETWEEN $4 AND $5 AND (NOT p.trying OR w.item <= p.canary AND NOT p.begun)
        AND p.next_at <= $6::timestamptz + interval '1 second'
      ORDER BY w.item LIMIT CASE WHEN p.rate > 0 THEN least(ceil(p.rate), $7)::int ELSE $7 END)) i ON true
 WHERE s.consumer = $1 AND s.version = $2 AND s.segment = $3
 ORDER BY p.created_at, p.redrive, i.item`

// itemSQL and doneSQL list the final states, so that the planner uses the primary key and not the index of running
// redrives.
const itemSQL = `
SELECT r.next_at FROM {schema}.redrives r JOIN {schema}.redrive_items i ON i.redrive = r.redrive AND i.item = $2
 WHERE r.redrive = $1 AND r.state NOT IN ('done', 'stopped', 'cancelled') AND i.state = 'waiting'
   AND NOT EXISTS (SELECT FROM {schema}.redrive_items w WHERE w.redrive = r.redrive AND w.item <= r.canary AND w.item < i.item
                      AND w.state NOT IN ('succeeded', 'skipped'))`

// beginSQL does not set next_at of a redrive without a rate, because an owner whose clock is ahead would delay the
// others.
const beginSQL = `
WITH i AS (UPDATE {schema}.redrive_items SET state = 'running' WHERE redrive = $1 AND item = $2 AND state = 'waiting' RETURNING redrive)
UPDATE {schema}.redrives r SET next_at = greatest(r.next_at, $3::timestamptz) + make_interval(secs => 1 / greatest(r.rate, 1e-6))
  FROM i WHERE r.redrive = i.redrive AND r.rate > 0`

const endSQL = `
UPDATE {schema}.redrive_items SET state = $3, ended_at = $4 WHERE redrive = $1 AND item = $2 AND state IN ('waiting', 'running')`

// countOutcomeSQL locks the redrive's row, so that of two owners that finish its last items the second sees the work of the
// first. A failed canary item stops the redrive regardless of the failure limit.
const countOutcomeSQL = `
UPDATE {schema}.redrives r
   SET succeeded = r.succeeded + ($3::text = 'succeeded')::int, failed = r.failed + ($3::text = 'failed')::int,
       through = coalesce(r.through, {schema}.last_drawn()),
       state = CASE WHEN $3 = 'failed' AND r.state = 'running' AND (r.most > 0 AND r.failed + 1 >= r.most OR $2 <= r.canary)
               THEN 'stopped' ELSE r.state END,
       ended_at = CASE WHEN $3 = 'failed' AND r.state = 'running' AND (r.most > 0 AND r.failed + 1 >= r.most OR $2 <= r.canary)
               THEN $4::timestamptz ELSE r.ended_at END
 WHERE r.redrive = $1
RETURNING r.state, r.failed`

const lockRedriveSQL = `SELECT state FROM {schema}.redrives WHERE redrive = $1 FOR NO KEY UPDATE`

const doneSQL = `
UPDATE {schema}.redrives r SET state = 'done', ended_at = $2
 WHERE r.redrive = $1 AND r.state NOT IN ('done', 'stopped', 'cancelled')
   AND NOT EXISTS (SELECT FROM {schema}.redrive_items i WHERE i.redrive = r.redrive AND i.state IN ('waiting', 'running'))`

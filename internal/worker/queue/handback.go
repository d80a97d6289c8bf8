package queue

import (
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/pg/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// ErrRunning is the error of [Table.HandBack] while a dispatcher may be running a command.
var ErrRunning = errors.New("a dispatcher holds the lease, or runs a command")

// handBackBatch is the number of commands that one statement copies.
const handBackBatch = 10_000

// Moved maps the positions of commands to those of their copies.
type Moved struct{ From, To []int64 }

// HandBack empties the queue, for a dispatcher that reads only the outbox. It copies all unfinished commands to the end
// of the outbox, in their order, and moves the checkpoint past the originals. It calls beforeDelete while the queue
// still has its rows.
//
// It locks the outbox only while it draws the positions of the copies, so every later command follows them. tx must be
// read committed and should have a lock timeout. Readers of the log wait for its end.
func (t Table) HandBack(ctx context.Context, tx pgx.Tx, dispatcher registry.Ref, beforeDelete func(Moved) error) (moved Moved, err error) {
	rows, err := t.lockIdle(ctx, tx, dispatcher)
	if err != nil || rows == 0 {
		return Moved{}, err
	}
	if moved.To, err = t.drawPositions(ctx, tx, rows); err != nil {
		return Moved{}, err
	}
	first := moved.To[0]
	if err := tx.QueryRow(ctx, t.sql(unfinishedSQL), first).Scan(&moved.From); err != nil {
		return Moved{}, err
	}
	moved.To = moved.To[:len(moved.From)]
	for start := 0; start < len(moved.From); start += handBackBatch {
		end := min(start+handBackBatch, len(moved.From))
		if _, err := tx.Exec(ctx, t.sql(copyBackSQL), moved.From[start:end], moved.To[start:end]); err != nil {
			return Moved{}, err
		}
	}
	if err := beforeDelete(moved); err != nil {
		return Moved{}, err
	}
	if _, err := tx.Exec(ctx, t.sql(emptySQL)); err != nil || len(moved.From) == 0 {
		return Moved{}, err
	}
	return moved, registry.Reset(ctx, tx, dispatcher, eventstore.PositionAt(first-1))
}

// lockIdle locks the dispatcher's segment and the queue, and counts the rows. If there are any, it fences the segment.
func (t Table) lockIdle(ctx context.Context, tx pgx.Tx, dispatcher registry.Ref) (rows int64, err error) {
	if _, err := registry.LockPartition(ctx, tx, dispatcher, 0); err != nil {
		return 0, err
	}
	var leads, claimed bool
	b := &pgx.Batch{}
	t.Lock(b, Clock{})
	b.Queue(`SELECT set_config('enable_seqscan', 'on', true), ` + pgsql.CustomPlansSQL)
	b.Queue(t.sql(busySQL)).QueryRow(func(row pgx.Row) error { return row.Scan(&rows, &claimed, &leads) })
	switch err := tx.SendBatch(ctx, b).Close(); {
	case err != nil:
		return 0, err
	case leads || rows > 0 && claimed:
		return 0, ErrRunning
	case rows == 0:
		return 0, nil
	}
	return rows, registry.Fence(ctx, tx, dispatcher)
}

// drawPositions draws enough positions for the rows of the queue and the commands after the checkpoint. Each command in
// the outbox then precedes or follows all of them.
func (t Table) drawPositions(ctx context.Context, tx pgx.Tx, rows int64) (positions []int64, err error) {
	b := &pgx.Batch{}
	b.Queue(t.sql(`INSERT INTO {schema}.outbox (last_position) SELECT 0 WHERE false`)) // its trigger holds back the readers
	b.Queue(`SAVEPOINT draw`)
	b.Queue(t.sql(`LOCK TABLE ONLY {schema}.outbox IN SHARE MODE`))
	b.Queue(t.sql(drawSQL), rows).QueryRow(func(row pgx.Row) error { return row.Scan(&positions) })
	b.Queue(`ROLLBACK TO SAVEPOINT draw`) // releases the lock
	err = tx.SendBatch(ctx, b).Close()
	slices.Sort(positions)
	return positions, err
}

// MakeRoom adds the table partitions that the copies of [Table.HandBack] need. db must not be a transaction.
func (t Table) MakeRoom(ctx context.Context, db pgsql.DB) error {
	const sql = `
SELECT {schema}.ensure_ranges((2 + ((SELECT count(*) FROM {schema}.queued_commands) + (SELECT count(*) ` + unreadSQL + `)) / s.range_size)::int) FROM {schema}.store s`
	_, err := pgsql.Maintenance(db).Exec(ctx, t.sql(sql))
	return err
}

const (
	unreadSQL = `FROM {schema}.outbox o WHERE o.topic = 'commands' AND o.data IS NOT NULL AND o.first_position > coalesce(` + registry.DispatcherCheckpointSQL + `, 0)`

	busySQL = `
SELECT count(*), coalesce(bool_or(` + ClaimedSQL + `), false) OR EXISTS (SELECT FROM {schema}.command_offers o WHERE ` + offerClaimedSQL + `),
       coalesce(` + registry.DispatcherOwnerSQL + ` LIKE '%` + OwnerSuffix + `', false)
  FROM {schema}.queued_commands q`

	drawSQL = `SELECT array_agg(nextval('{schema}.log_position'::regclass)) FROM generate_series(1, $1::bigint + (SELECT count(*) ` + unreadSQL + `))`

	// A copy gets a new time, because the outbox is cleaned past a subscriber whose next message is too old.
	copyBackSQL = `
INSERT INTO {schema}.outbox (first_position, last_position, topic, ` + copiedColumns + `)
SELECT u.copy, u.copy, 'commands', m.* FROM unnest($1::bigint[], $2::bigint[]) u(position, copy), LATERAL (
  SELECT ` + copiedColumns + ` FROM {schema}.queued_commands q WHERE q.position = u.position
  UNION ALL
  SELECT ` + copiedColumns + ` FROM {schema}.outbox o WHERE o.first_position = u.position AND o.topic = 'commands'
  LIMIT 1) m`
	copiedColumns = `id, partition, schema_version, flags, key, type, content_type, tenant, correlation_id, causation_id, actor, headers, data`

	emptySQL = `WITH lanes AS (DELETE FROM {schema}.command_lanes), offers AS (DELETE FROM {schema}.command_offers) DELETE FROM {schema}.queued_commands`
)

// unfinishedSQL selects the positions of the unfinished commands before $1. Single partitions may be ahead of the checkpoint.
var unfinishedSQL = `
SELECT coalesce(array_agg(m.position ORDER BY m.position), '{}') FROM (
  SELECT q.position, q.id FROM {schema}.queued_commands q WHERE q.owner = '' OR ` + tenantsql.StateSQL("q.owner") + ` NOT IN ('deleting', 'deleted', 'left')
  UNION
  SELECT o.first_position, o.id ` + unreadSQL + ` AND o.first_position < $1
     AND NOT EXISTS (SELECT FROM (` + registry.AheadSQL("'commands'", "1") + `) a(partition, applied) WHERE a.partition = o.partition AND a.applied >= o.first_position)) m
 WHERE NOT EXISTS (SELECT FROM {schema}.operations p WHERE p.id = m.id AND p.finished_at IS NOT NULL)`

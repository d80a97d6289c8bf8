// Package queue stores the queued commands that have to wait. It owns the tables queued_commands, command_lanes
// and command_types. Most functions add statements to a batch, which the caller sends in a transaction.
//
// # Invariants
//
//   - Only the dispatcher that holds the lease adds commands, in the transaction that moves its checkpoint.
//   - A command is added together with all unfinished commands that precede it in its key.
//   - Only the first command of a key has a due time, unless a later one is cancelled. Whoever removes it makes the next
//     one due.
//   - Every change but the renewal of a claim follows [Table.Lock]. Whoever also changes operations does that first.
//   - A due time is never set to the past. A reader can therefore start at a [Cursor], and skip the index entries of
//     removed rows, which vacuum keeps while any old transaction is open.
//   - Whoever sets a command aside, or ends that wait, recalls another command of its [Receiver].
//   - Due times follow the [Clock]. Claims, deadlines and handovers follow the database's clock.
package queue

import (
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Table is the queue of one store.
type Table struct{ Schema string }

func (t Table) sql(sql string) string { return pgsql.Expand(sql, t.Schema) }

// Lane identifies the commands of one type and tenant. Tenant is empty in a store without tenants.
type Lane struct{ Type, Tenant string }

// Line is a list in which the commands of a lane wait, in the order of their due times. The values are stored.
type Line int16

const (
	// Urgent, Normal and Bulk hold the commands that have had no attempt, by class.
	Urgent Line = iota
	Normal
	Bulk
	// Retry holds the commands that have failed attempts.
	Retry
	// Check holds the commands that may be over, such as expired and cancelled ones. No limit or pause delays them.
	Check
	// Lines is the number of lines.
	Lines
)

// LineOf identifies a line of a lane.
type LineOf struct {
	Lane
	Line Line
}

// Cursor is a due time that no command of a line precedes. The zero value is always valid.
type Cursor = time.Time

// Clock tells the time by which commands are due. The zero value is the database's clock.
type Clock struct {
	// Ahead is added to the database's clock.
	Ahead time.Duration
	// At, if set, replaces the database's clock.
	At time.Time
}

// Lock makes the transaction the only one that changes the queue, and fixes its time. Queue it in the batch that
// commits, so that a frozen process cannot keep the lock.
func (t Table) Lock(b *pgx.Batch, c Clock) { t.begin(b, c, lockSQL) }

// Share is [Table.Lock] for a transaction that changes no command and no lane.
func (t Table) Share(b *pgx.Batch, c Clock) { t.begin(b, c, shareSQL) }

// SetClock fixes the time of a transaction without a lock.
func (t Table) SetClock(b *pgx.Batch, c Clock) { t.begin(b, c, clockSQL) }

func (t Table) begin(b *pgx.Batch, c Clock, sql string) {
	var at *time.Time
	if !c.At.IsZero() {
		at = new(c.At.Truncate(time.Microsecond))
	}
	b.Queue(t.sql(sql), at, c.Ahead.Microseconds())
}

const (
	lockKeySQL = `hashtextextended('daybook queue ' || '{schema}.queued_commands'::regclass::oid, 0)`

	// The planner's settings make it use indexes even if the table was empty when it made the plan.
	clockSQL = `
SELECT set_config('daybook.queue_time', extract(epoch FROM coalesce($1::timestamptz, clock_timestamp() + $2::bigint * interval '1 microsecond'))::text, true),
       ` + pgsql.GenericPlansSQL + `, ` + pgsql.IndexScansSQL + `, ` + pgsql.NoBitmapScanSQL
	lockSQL  = clockSQL + ` FROM (SELECT pg_advisory_xact_lock(` + lockKeySQL + `) OFFSET 0) locked`
	shareSQL = clockSQL + ` FROM (SELECT pg_advisory_xact_lock_shared(` + lockKeySQL + `) OFFSET 0) locked`

	// nowSQL is the time of the transaction's Clock.
	nowSQL = `(SELECT to_timestamp(current_setting('daybook.queue_time')::float8))`

	// ClaimedSQL is true if a dispatcher may be running the command q. As with leases, an impossibly late expiry means
	// that the clock was set back.
	ClaimedSQL = `coalesce(q.claimed_until BETWEEN clock_timestamp() AND clock_timestamp() + interval '25 hours', false)`

	// addLanesSQL follows a common table expression "changed" that returns the type, owner, line and due_at of rows. It
	// gives their lanes a row, and selects when each line has its first new command.
	addLanesSQL = `
lanes AS (INSERT INTO {schema}.command_lanes (type, owner) SELECT DISTINCT c.type, c.owner FROM changed c WHERE c.due_at IS NOT NULL ON CONFLICT DO NOTHING)
SELECT c.type, c.owner, c.line, (extract(epoch FROM min(c.due_at) - ` + nowSQL + `) * 1e6)::bigint
  FROM changed c WHERE c.due_at IS NOT NULL GROUP BY 1, 2, 3`
)

// Arrivals tells which lines have got commands, and how long after the transaction's time the first is due.
type Arrivals map[LineOf]time.Duration

// collect reads the rows of addLanesSQL.
func (a Arrivals) collect(rows pgx.Rows) error {
	var at LineOf
	var micros int64
	_, err := pgx.ForEachRow(rows, []any{&at.Type, &at.Tenant, &at.Line, &micros}, func() error {
		if earlier, ok := a[at]; !ok || fromMicros(micros) < earlier {
			a[at] = fromMicros(micros)
		}
		return nil
	})
	return err
}

func fromMicros(micros int64) time.Duration {
	const most = int64(100 * 365 * 24 * time.Hour / time.Microsecond)
	return time.Duration(min(max(micros, -most), most)) * time.Microsecond
}

// microsSQL converts an interval to microseconds, and intervalSQL converts them back.
func microsSQL(interval string) string { return `(extract(epoch FROM ` + interval + `) * 1e6)::bigint` }
func intervalSQL(micros string) string { return `(` + micros + ` * interval '1 microsecond')` }

// afterSQL is a condition for the rows q of a key that follow a position, with their order. Unlike an equality, it
// leaves the planner no other index than that of the keys.
func afterSQL(key, position string) string {
	return `(q.key, q.position) > (` + key + `, ` + position + `) AND q.key <= ` + key + ` ORDER BY q.key, q.position`
}

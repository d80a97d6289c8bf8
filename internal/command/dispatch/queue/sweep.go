package queue

import (
	"strconv"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// The dispatcher that holds the lease ends the waits that no claim would end.

// maxSwept bounds the commands that one statement moves, and so the time for which it holds the lock.
const maxSwept = 2000

var sweptSQL = strconv.Itoa(maxSwept)

// toCheckSQL moves the commands whose positions a query selects to the line Check.
func toCheckSQL(positions string) string {
	return `
WITH changed AS (
  UPDATE {schema}.queued_commands q SET line = 4, due_at = ` + nowSQL + `, changed_at = ` + nowSQL + ` WHERE q.position = ANY (ARRAY(` + positions + `))
  RETURNING q.type, q.owner, q.line, q.due_at),` + addLanesSQL
}

// Expire moves the commands whose deadlines have passed to the line Check. It skips the deadlines before from, and sets
// from for the next call.
func (t Table) Expire(b *pgx.Batch, from *Cursor, into Arrivals) {
	b.Queue(t.sql(expireSQL), *from).Query(into.collect)
	b.Queue(t.sql(firstDeadlineSQL), *from, lateRows.Microseconds()).QueryRow(func(row pgx.Row) error { return row.Scan(from) })
}

// lateRows is how far the cursors of deadlines and failures stay behind the present. A row with an earlier time may be
// on its way to the table.
const lateRows = 2 * time.Second

const pastDeadlineSQL = `FROM {schema}.queued_commands q WHERE q.deadline >= $1 AND q.deadline < now() AND q.due_at IS NOT NULL AND q.line <> 4`

var (
	expireSQL        = toCheckSQL(`SELECT q.position ` + pastDeadlineSQL + ` AND NOT ` + ClaimedSQL + ` ORDER BY q.deadline LIMIT ` + sweptSQL)
	firstDeadlineSQL = `SELECT least((SELECT q.deadline ` + pastDeadlineSQL + ` ORDER BY q.deadline LIMIT 1), now() - ` + intervalSQL("$2::bigint") + `)`
)

// EndHandovers moves commands to the line Check if they have waited long enough for other code, or if their type is
// among unknown and they have not begun such a wait. It considers only the given types.
func (t Table) EndHandovers(b *pgx.Batch, types, unknown []string, into Arrivals) {
	b.Queue(t.sql(endHandoversSQL), types, append([]string{}, unknown...)).Query(into.collect)
}

var endHandoversSQL = toCheckSQL(`
SELECT q.position FROM unnest($1::text[]) u(type), LATERAL (
  SELECT q.position FROM {schema}.queued_commands q WHERE q.type = u.type AND q.handover_until < now()
     AND (q.due_at IS NOT NULL AND q.line <> 4 AND NOT ` + ClaimedSQL + `) IS TRUE ORDER BY q.handover_until LIMIT ` + sweptSQL + `) q
UNION ALL
SELECT q.position FROM unnest($2::text[]) u(type), LATERAL (
  SELECT q.position FROM {schema}.queued_commands q WHERE q.type = u.type AND q.due_at <= ` + nowSQL + ` AND q.line <> 4
     AND q.handover_until IS NULL AND NOT ` + ClaimedSQL + ` LIMIT ` + sweptSQL + `) q`)

// Announce records that a dispatcher can run commands of the types, so that the leader lets them wait for it. It leaves
// out a type whose oldest handover the dispatcher has declined. The leader announces only types that have handovers.
func (t Table) Announce(b *pgx.Batch, by Claimant, types []string, leading bool) {
	b.Queue(t.sql(announceSQL), by.ID.String(), types, leading)
}

const announceSQL = `
INSERT INTO {schema}.command_types AS t (type, handled_at)
SELECT u.type, clock_timestamp() FROM unnest($2::text[]) u(type)
 WHERE coalesce((SELECT $1::uuid <> ALL (q.declined) FROM {schema}.queued_commands q
                  WHERE q.type = u.type AND q.handover_until IS NOT NULL ORDER BY q.handover_until LIMIT 1), NOT $3::boolean)
 ORDER BY 1 ON CONFLICT (type) DO UPDATE SET handled_at = excluded.handled_at`

// DropTenants removes the commands and lanes of the tenants that the store no longer has.
func (t Table) DropTenants(b *pgx.Batch) { b.Queue(t.sql(dropTenantsSQL)) }

// dropTenantsSQL removes the later commands of each key with the first, because nothing else would find them.
var dropTenantsSQL = `
DELETE FROM {schema}.queued_commands WHERE position = ANY (ARRAY(
  SELECT k.position FROM (SELECT l.type, l.owner FROM {schema}.command_lanes l
                           WHERE l.owner <> '' AND ` + tenantsql.StateSQL("l.owner") + ` IN ('deleting', 'deleted', 'left') OFFSET 0) l,
         LATERAL (SELECT q.key FROM {schema}.queued_commands q WHERE q.type = l.type AND q.owner = l.owner AND q.due_at IS NOT NULL LIMIT ` + sweptSQL + `) h,
         LATERAL (SELECT q.position FROM {schema}.queued_commands q WHERE ` + afterSQL("h.key", "0") + ` OFFSET 0) k))`

// NeedsRebase finds whether a wait began in the future. It reads all commands, and needs no lock.
func (t Table) NeedsRebase(b *pgx.Batch, needs *bool) {
	const sql = `
SELECT EXISTS (SELECT FROM {schema}.queued_commands q WHERE q.changed_at > ` + nowSQL + ` + interval '1 second')
    OR EXISTS (SELECT FROM {schema}.command_lanes l WHERE ` + futureLaneSQL + `)`
	b.Queue(`SELECT set_config('enable_seqscan', 'on', true)`)
	b.Queue(t.sql(sql)).QueryRow(func(row pgx.Row) error { return row.Scan(needs) })
}

// Rebase moves the waits that began in the future to the present, after the clock was set back. It reads all commands.
func (t Table) Rebase(b *pgx.Batch) {
	b.Queue(`SELECT set_config('enable_seqscan', 'on', true)`)
	b.Queue(t.sql(rebaseSQL))
	b.Queue(t.sql(rebaseLanesSQL))
}

const (
	rebaseSQL = `
UPDATE {schema}.queued_commands q
   SET due_at = CASE WHEN q.due_at IS NOT NULL THEN n.now + greatest(q.due_at - q.changed_at, '0') END,
       failing_since = q.failing_since - (q.changed_at - n.now), changed_at = n.now
  FROM (SELECT ` + nowSQL + ` AS now) n WHERE q.changed_at > n.now`

	// No probe and no retry is ever put off for a minute.
	futureLaneSQL  = `greatest(l.probe_at, l.recovered_at, l.retries_at) > ` + nowSQL + ` + interval '1 minute'`
	rebaseLanesSQL = `UPDATE {schema}.command_lanes l SET opened_at = NULL, probe_at = NULL, recovered_at = NULL, retries_at = NULL WHERE ` + futureLaneSQL
)

// Trouble describes the commands that wait because something is wrong.
type Trouble struct {
	// Retrying counts the commands that have failed attempts, up to MaxRetrying.
	Retrying int
	// Oldest is the one that failed first.
	Oldest struct {
		ID       uuid.UUID
		Type     string
		Failures int
		Reason   string
		Data     []byte
	}
	// From is the cursor for the next call of ReadTrouble.
	From Cursor
	// Handovers has the first end of a wait for other code, by type.
	Handovers map[string]time.Time
}

// MaxRetrying limits Trouble.Retrying.
const MaxRetrying = 10_000

// ReadTrouble fills into. It skips the commands that first failed before from. Call it after [Table.SetClock].
func (t Table) ReadTrouble(b *pgx.Batch, from Cursor, into *Trouble) {
	*into = Trouble{Handovers: map[string]time.Time{}}
	b.Queue(t.sql(firstFailureSQL), from, lateRows.Microseconds()).QueryRow(func(row pgx.Row) error { return row.Scan(&into.From) })
	b.Queue(t.sql(retryingSQL), from, MaxRetrying).Query(func(rows pgx.Rows) error {
		o := &into.Oldest
		_, err := pgx.ForEachRow(rows, []any{&into.Retrying, &o.ID, &o.Type, &o.Failures, &o.Reason, &o.Data}, func() error { return nil })
		return err
	})
	b.Queue(t.sql(handoversSQL)).Query(func(rows pgx.Rows) error {
		var commandType string
		var until time.Time
		_, err := pgx.ForEachRow(rows, []any{&commandType, &until}, func() error {
			into.Handovers[commandType] = until
			return nil
		})
		return err
	})
}

var firstFailureSQL = `SELECT least((SELECT q.failing_since ` + failingSQL + ` LIMIT 1), ` + nowSQL + ` - ` + intervalSQL("$2::bigint") + `)`

const (
	failingSQL  = `FROM {schema}.queued_commands q WHERE q.failing_since >= $1 ORDER BY q.failing_since`
	retryingSQL = `
SELECT (SELECT count(*)::int FROM (SELECT ` + failingSQL + ` LIMIT $2) q), q.id::text, q.type, q.failures,
       coalesce((SELECT o.reason FROM {schema}.operations o WHERE o.id = q.id), ''), q.data
  FROM (SELECT q.id, q.type, q.failures, q.data ` + failingSQL + ` LIMIT 1) q`

	handoversSQL = `
SELECT l.type, q.handover_until FROM (SELECT DISTINCT type FROM {schema}.command_lanes) l, LATERAL (
  SELECT q.handover_until FROM {schema}.queued_commands q
   WHERE q.type = l.type AND q.handover_until IS NOT NULL AND NOT ` + ClaimedSQL + ` ORDER BY q.handover_until LIMIT 1) q`
)

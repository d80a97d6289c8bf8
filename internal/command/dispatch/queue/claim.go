package queue

import (
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Claimant is a running dispatcher.
type Claimant struct {
	ID uuid.UUID
	// Lease is how long its claims last unless it renews them.
	Lease time.Duration
}

// Want asks for the commands that are due in a line.
type Want struct {
	LineOf
	From Cursor
	// Keys is the number of keys whose first commands are claimed. Each comes with up to Followers later ones.
	Keys, Followers int
	// Probe, if positive, asks for an attempt through an open circuit breaker, and delays the next one by that time.
	Probe time.Duration
	// Newest claims from the end of the line.
	Newest bool
	// Unlike, if set, claims only commands whose keys have none of these prefixes. It searches the first 20,000 of the line.
	// Such wants are served first, in their order.
	Unlike []string
}

// Claimed is a command that a dispatcher has claimed.
type Claimed struct {
	Event eventstore.RecordedEvent
	State
	// Follows is set if the command is next in the key of the one before it. Otherwise Want is its index in the request.
	Follows bool
	Want    int
	// Expired means that the previous claim was not released.
	Expired bool
	// Finished means that its operation has finished, and Reason is the latest error of one that has not.
	Finished bool
	Reason   string
	// Pauses counts the Failures that used no attempt, and Paused is the part of Failing that used no retries.
	Pauses int
	Paused time.Duration
	// LastPosition is the highest position that the log has given out.
	LastPosition int64
	// Timeline is that of the server.
	Timeline int64
}

// Claim claims commands, about one page of bytes at most, and adds them to into. It skips the positions in held. A
// claimed command leaves the line Check, so that [Table.Release] notices if it is moved there again.
//
// The followers of a command end before the first one that has a due time or a claim.
func (t Table) Claim(b *pgx.Batch, by Claimant, wants []Want, held []int64, into *[]Claimed) {
	// A large result makes the server wait for the client before it commits. A frozen one must not keep the lock.
	b.Queue(`SELECT set_config('tcp_user_timeout', $1::bigint::text, true)`, min(by.Lease, time.Minute).Milliseconds())
	claim := func(sql string, indexes []int32, more ...any) {
		if len(indexes) == 0 {
			return
		}
		args := []any{by.ID.String(), by.Lease.Microseconds(), append([]int64{}, held...), pagesize.Bytes}
		args = slices.Concat(args, wantArgs(wants, indexes), more)
		b.Queue(t.sql(sql), args...).Query(func(rows pgx.Rows) error { return collectClaimed(rows, into) })
	}
	var oldest, newest []int32
	for i, w := range wants {
		switch {
		case len(w.Unlike) > 0:
			claim(claimUnlikeSQL, []int32{int32(i)}, w.Unlike)
		case w.Newest:
			newest = append(newest, int32(i))
		default:
			oldest = append(oldest, int32(i))
		}
	}
	claim(claimSQL, oldest)
	claim(claimNewestSQL, newest)
}

// wantArgs returns the arguments $5 to $12 of claimSQL for the wants with the given indexes.
func wantArgs(wants []Want, indexes []int32) []any {
	var types, tenants []string
	var lines []int16
	var from []time.Time
	var keys, followers []int32
	var probes []int64
	for _, i := range indexes {
		w := wants[i]
		types = append(types, w.Type)
		tenants = append(tenants, w.Tenant)
		lines = append(lines, int16(w.Line))
		from = append(from, w.From)
		keys = append(keys, int32(w.Keys))
		followers = append(followers, int32(w.Followers))
		probes = append(probes, w.Probe.Microseconds())
	}
	return []any{indexes, types, tenants, lines, from, keys, followers, probes}
}

func collectClaimed(rows pgx.Rows, into *[]Claimed) (err error) {
	var decoder eventlog.Decoder
	for rows.Next() {
		var c Claimed
		var failing, spent, left, paused int64
		c.Event, err = decoder.Event(rows, &c.Want, &c.Follows, &c.Expired, &c.Line, &c.Failures, &failing, &spent, &c.UsedUp,
			&c.Hung.Through, &left, &c.Cancelled, &c.AsideFor, &c.Finished, &c.Reason, &c.Pauses, &paused, &c.LastPosition, &c.Timeline)
		if err != nil {
			return err
		}
		c.Position = c.Event.Position.Ordinal()
		c.Failing = fromMicros(failing)
		c.Paused = fromMicros(paused)
		c.Spent = fromMicros(spent)
		c.Hung.Left = fromMicros(left)
		*into = append(*into, c)
	}
	return rows.Err()
}

const (
	// claimableSQL is true if the dispatcher $1 may claim the row q when it is due.
	claimableSQL = `NOT ` + ClaimedSQL + ` AND (q.line = 4 OR $1::uuid <> ALL (q.declined))`

	// MessageColumns are the columns of the row q, as eventlog.Collect reads them.
	MessageColumns = `q.position, 0::bigint, q.recorded_at, q.id, q.partition, q.schema_version, q.flags, '', q.key, q.type,
       q.content_type, q.tenant, q.correlation_id, q.causation_id, q.actor, q.headers, q.data`

	firstDueSQL = `ORDER BY q.due_at, q.position`

	dueInLineSQL = `{schema}.queued_commands q WHERE ` + inLineSQL + ` AND q.due_at BETWEEN w.since AND ` + nowSQL
)

var (
	runningSQL = `(` + registry.StateSQL("'commands'", "1") + ` = 'running')`

	claimSQL = `
WITH wanted AS MATERIALIZED (
  SELECT * FROM unnest($5::int[], $6::text[], $7::text[], $8::smallint[], $9::timestamptz[], $10::int[], $11::int[], $12::bigint[])
                w(n, type, owner, line, since, keys, followers, probe)
   WHERE ` + runningSQL + ` AND (w.line = 4 OR (SELECT t.paused_at FROM {schema}.command_types t WHERE t.type = w.type) IS NULL
     AND (SELECT (l.probe_at IS NULL OR w.probe > 0 AND l.probe_at <= ` + nowSQL + `)
                 AND (w.line <> 3 OR w.probe > 0 OR l.retries_at IS NULL OR l.retries_at <= ` + nowSQL + `)
            FROM {schema}.command_lanes l WHERE l.type = w.type AND l.owner = w.owner))),
heads AS MATERIALIZED (
  SELECT w.n, w.followers, q.* FROM wanted w, LATERAL (
    SELECT q.position, q.key, q.due_at, q.claim IS NOT NULL AS expired, octet_length(q.data) + octet_length(q.headers) AS size
      FROM ` + dueInLineSQL + `
       AND ` + claimableSQL + ` AND q.position <> ALL ($3::bigint[])
     ` + firstDueSQL + ` LIMIT w.keys) q),
probed AS (
  UPDATE {schema}.command_lanes l SET probe_at = ` + nowSQL + ` + ` + intervalSQL("w.probe") + ` FROM wanted w
   WHERE w.probe > 0 AND l.type = w.type AND l.owner = w.owner AND l.probe_at IS NOT NULL AND w.n IN (SELECT h.n FROM heads h)),
chosen AS MATERIALIZED (
  SELECT * FROM (
    SELECT c.*, sum(c.size) OVER (ORDER BY c.follows, c.position) - c.size AS bytes_before FROM (
      SELECT h.n, h.due_at, h.position AS head, h.position, false AS follows, h.expired, h.size FROM heads h
      UNION ALL
      SELECT h.n, h.due_at, h.position, q.position, true, q.expired, q.size FROM heads h, LATERAL (
        SELECT q.*, bool_and(q.free) OVER (ORDER BY q.position) AS reached FROM (
          SELECT q.position, q.claim IS NOT NULL AS expired, octet_length(q.data) + octet_length(q.headers) AS size,
                 q.due_at IS NULL AND ` + claimableSQL + ` AND q.position <> ALL ($3::bigint[]) AS free FROM {schema}.queued_commands q
           WHERE ` + afterSQL("h.key", "h.position") + ` LIMIT h.followers) q) q
       WHERE q.reached) c) c
   WHERE c.bytes_before < $4::bigint),
claimed AS (
  UPDATE {schema}.queued_commands q SET claim = $1::uuid, claimed_until = clock_timestamp() + ` + intervalSQL("$2::bigint") + `,
         line = CASE WHEN q.line <> 4 OR q.cancelled THEN q.line WHEN q.failures > 0 THEN 3 ELSE 1 END,
         due_at = CASE WHEN q.line = 4 AND q.due_at IS NOT NULL THEN ` + nowSQL + ` ELSE q.due_at END
   WHERE q.position = ANY (ARRAY(SELECT c.position FROM chosen c)) RETURNING q.position)
SELECT c.n, c.follows, c.expired, q.line, q.failures, coalesce(` + microsSQL(nowSQL+" - q.failing_since") + `, 0), ` + microsSQL("q.spent") + `, q.used_up,
       q.hung_through, ` + microsSQL("q.time_left") + `, q.cancelled, coalesce(q.aside_for, 0),
       o.finished_at IS NOT NULL, CASE WHEN q.failures > 0 THEN coalesce(o.reason, '') ELSE '' END,
       least(coalesce(o.pauses, 0), q.failures), coalesce(` + microsSQL("o.paused") + `, 0),
       (SELECT coalesce(pg_sequence_last_value('{schema}.log_position'::regclass), 0)), ` + eventlog.TimelineSQL + `, ` + MessageColumns + `
  FROM chosen c CROSS JOIN LATERAL (SELECT * FROM {schema}.queued_commands q WHERE q.position = c.position LIMIT 1) q
  LEFT JOIN LATERAL (SELECT o.finished_at, o.reason, o.pauses, o.paused FROM {schema}.operations o WHERE o.id = q.id LIMIT 1) o ON true
 WHERE (c.position IN (SELECT position FROM claimed)) IS TRUE
 ORDER BY c.n, c.due_at, c.head, c.position`

	claimNewestSQL = strings.Replace(claimSQL, firstDueSQL, `ORDER BY q.due_at DESC, q.position DESC`, 1)
	claimUnlikeSQL = strings.Replace(claimSQL, dueInLineSQL,
		`(SELECT * FROM `+dueInLineSQL+` `+firstDueSQL+` LIMIT 20000) q WHERE NOT q.key ^@ ANY ($13::text[])`, 1)
)

// Renewed describes a command whose claim was renewed.
type Renewed struct {
	Position  int64
	Cancelled bool
}

// Renew extends claims. It waits for no lock, so it may miss some.
func (t Table) Renew(b *pgx.Batch, by Claimant, positions []int64, into *[]Renewed) {
	b.Queue(t.sql(renewSQL), by.ID.String(), by.Lease.Microseconds(), positions).Query(func(rows pgx.Rows) (err error) {
		*into, err = pgx.CollectRows(rows, pgx.RowToStructByPos[Renewed])
		return err
	})
}

// renewSQL also moves the commands to the end of their lines, where they hold back no cursor.
var renewSQL = `
UPDATE {schema}.queued_commands q SET claimed_until = clock_timestamp() + ` + intervalSQL("$2::bigint") + `,
       due_at = CASE WHEN q.due_at IS NOT NULL THEN greatest(q.due_at, ` + nowSQL + `) END
 WHERE q.position = ANY (ARRAY(SELECT q.position FROM {schema}.queued_commands q WHERE q.position = ANY ($3::bigint[]) AND q.claim = $1::uuid FOR UPDATE SKIP LOCKED))
RETURNING q.position, q.cancelled`

// Held finds which of the positions a dispatcher still has claimed.
func (t Table) Held(b *pgx.Batch, by Claimant, positions []int64, into *[]int64) {
	const sql = `SELECT q.position FROM {schema}.queued_commands q WHERE q.position = ANY ($2::bigint[]) AND q.claim = $1::uuid`
	b.Queue(t.sql(sql), by.ID.String(), positions).Query(func(rows pgx.Rows) (err error) {
		*into, err = pgx.CollectRows(rows, pgx.RowTo[int64])
		return err
	})
}

// Running finds whether any dispatcher may be running the command with an ID.
func (t Table) Running(b *pgx.Batch, id uuid.UUID, running *bool) {
	const sql = `SELECT EXISTS (SELECT FROM {schema}.queued_commands q WHERE q.id = $1::uuid AND ` + ClaimedSQL + `)`
	b.Queue(t.sql(sql), id.String()).QueryRow(func(row pgx.Row) error { return row.Scan(running) })
}

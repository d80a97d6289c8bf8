package queue

import (
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// Protection is the state of a lane's circuit breaker and retry budget. Its times are zero unless they apply.
type Protection struct {
	// OpenedAt is when the breaker opened, and ProbeAt when it admits the next attempt.
	OpenedAt, ProbeAt time.Time
	// RecoveredAt is when the breaker closed after an outage.
	RecoveredAt time.Time
	// RetriesAt is when the budget admits retries again.
	RetriesAt time.Time
}

// Protect stores the protection of a lane. now is the caller's time for the transaction's. A breaker that
// another dispatcher has opened stays as it is, unless closed is set. A deleted tenant gets no lane.
func (t Table) Protect(b *pgx.Batch, lane Lane, p Protection, closed bool, now time.Time) {
	offset := func(at time.Time) *int64 {
		if at.IsZero() {
			return nil
		}
		return new(at.Sub(now).Microseconds())
	}
	b.Queue(t.sql(protectSQL), lane.Type, lane.Tenant, offset(p.OpenedAt), offset(p.ProbeAt), offset(p.RecoveredAt), offset(p.RetriesAt), closed)
}

var protectSQL = `
INSERT INTO {schema}.command_lanes AS l (type, owner, opened_at, probe_at, recovered_at, retries_at)
SELECT $1, $2, n.now + ` + intervalSQL("$3::bigint") + `, n.now + ` + intervalSQL("$4::bigint") + `, n.now + ` + intervalSQL("$5::bigint") + `, n.now + ` + intervalSQL("$6::bigint") + `
  FROM (SELECT ` + nowSQL + ` AS now) n
 WHERE $2::text = '' OR ` + tenantsql.StateSQL("$2::text") + ` NOT IN ('deleting', 'deleted', 'left')
    ON CONFLICT (type, owner) DO UPDATE
   SET opened_at = excluded.opened_at, probe_at = excluded.probe_at, recovered_at = excluded.recovered_at, retries_at = excluded.retries_at
 WHERE l.opened_at IS NULL OR $7::boolean`

// Switches is what every dispatcher must know, even while no command waits.
type Switches struct {
	// Running is false while an operator has paused the dispatcher, or it has stopped.
	Running bool
	// Paused lists the paused types.
	Paused []string
	// HasLanes is set if commands may be waiting.
	HasLanes bool
	// Timeline is that of the server.
	Timeline int64
}

// SwitchesSQL selects the fields of [Switches].
var SwitchesSQL = `
SELECT ` + runningSQL + ` IS NOT FALSE, ARRAY(SELECT t.type FROM {schema}.command_types t WHERE t.paused_at IS NOT NULL), EXISTS (SELECT FROM {schema}.command_lanes),
       ` + eventlog.TimelineSQL

// Scan reads the row of [SwitchesSQL].
func (s *Switches) Scan(row pgx.Row) error {
	return row.Scan(&s.Running, &s.Paused, &s.HasLanes, &s.Timeline)
}

// Survey is a dispatcher's view of the queue.
type Survey struct {
	Switches
	// At is the time of the transaction's Clock.
	At    time.Time
	Lanes map[Lane]LaneState
	// Lines has the lines that were asked for.
	Lines map[LineOf]LineState
}

// LaneState describes a lane that has a row.
type LaneState struct {
	Protection
	// Suspended is set while the tenant is not served, but may be again.
	Suspended bool
	// HandledAt is when a dispatcher last reported that it can run the type's commands, by the caller's real clock.
	HandledAt time.Time
}

// LineState describes a line.
type LineState struct {
	From Cursor
	// DueAt is when the first command that the dispatcher could claim is due, or zero if there is none.
	DueAt time.Time
}

// Survey reads all lanes, and the lines in cursors. now is the caller's time for the transaction's.
func (t Table) Survey(b *pgx.Batch, by Claimant, cursors map[LineOf]Cursor, now time.Time, into *Survey) {
	at := func(micros *int64) time.Time {
		if micros == nil {
			return time.Time{}
		}
		return now.Add(fromMicros(*micros))
	}
	*into = Survey{Lanes: map[Lane]LaneState{}, Lines: map[LineOf]LineState{}}
	b.Queue(t.sql(SwitchesSQL + ", " + nowSQL)).QueryRow(func(row pgx.Row) error {
		return row.Scan(&into.Running, &into.Paused, &into.HasLanes, &into.Timeline, &into.At)
	})
	b.Queue(t.sql(lanesSQL)).Query(func(rows pgx.Rows) error {
		var lane Lane
		var suspended bool
		var opened, probe, recovered, retries, handled *int64
		_, err := pgx.ForEachRow(rows, []any{&lane.Type, &lane.Tenant, &opened, &probe, &recovered, &retries, &suspended, &handled}, func() error {
			state := LaneState{Protection: Protection{at(opened), at(probe), at(recovered), at(retries)}, Suspended: suspended}
			if handled != nil {
				state.HandledAt = time.Now().Add(fromMicros(*handled))
			}
			into.Lanes[lane] = state
			return nil
		})
		return err
	})
	if len(cursors) == 0 {
		return
	}
	b.Queue(t.sql(linesSQL), append([]any{by.ID.String()}, cursorArgs(cursors)...)...).Query(func(rows pgx.Rows) error {
		var line LineOf
		var from time.Time
		var due *int64
		_, err := pgx.ForEachRow(rows, []any{&line.Type, &line.Tenant, &line.Line, &from, &due}, func() error {
			into.Lines[line] = LineState{From: from, DueAt: at(due)}
			return nil
		})
		return err
	})
}

func cursorArgs(cursors map[LineOf]Cursor) []any {
	var types, tenants []string
	var lines []int16
	var from []time.Time
	for line, cursor := range cursors {
		types = append(types, line.Type)
		tenants = append(tenants, line.Tenant)
		lines = append(lines, int16(line.Line))
		from = append(from, cursor)
	}
	return []any{types, tenants, lines, from}
}

const inLineSQL = `q.type = w.type AND q.owner = w.owner AND q.line = w.line`

var (
	lanesSQL = `
SELECT l.type, l.owner, ` + microsSQL("l.opened_at - n.now") + `, ` + microsSQL("l.probe_at - n.now") + `, ` + microsSQL("l.recovered_at - n.now") + `,
       ` + microsSQL("l.retries_at - n.now") + `, l.owner <> '' AND ` + tenantsql.StateSQL("l.owner") + ` IN ('suspended', 'leaving', 'arriving'),
       (SELECT ` + microsSQL("t.handled_at - clock_timestamp()") + ` FROM {schema}.command_types t WHERE t.type = l.type)
  FROM {schema}.command_lanes l, (SELECT ` + nowSQL + ` AS now) n`

	// In linesSQL, a cursor in the future means that the clock was set back.
	linesSQL = `
SELECT w.type, w.owner, w.line, least(f.due_at, ` + nowSQL + `),
       (SELECT ` + microsSQL("q.due_at - "+nowSQL) + ` FROM {schema}.queued_commands q WHERE ` + inLineSQL + ` AND q.due_at >= f.due_at AND ` + claimableSQL + ` ` + firstDueSQL + ` LIMIT 1)
  FROM unnest($2::text[], $3::text[], $4::smallint[], $5::timestamptz[]) w(type, owner, line, since)
  LEFT JOIN LATERAL (SELECT q.due_at FROM {schema}.queued_commands q
                      WHERE ` + inLineSQL + ` AND q.due_at >= CASE WHEN w.since > ` + nowSQL + ` THEN '-infinity' ELSE w.since END ` + firstDueSQL + ` LIMIT 1) f ON true`
)

// DropLanes removes those of the lanes in cursors that have no command left. cursors must have all lines of a lane.
func (t Table) DropLanes(b *pgx.Batch, cursors map[LineOf]Cursor) {
	b.Queue(t.sql(dropLanesSQL), cursorArgs(cursors)...)
}

// dropLanesSQL trusts no cursor with a lane that it would drop, because its commands would never run.
const dropLanesSQL = `
DELETE FROM {schema}.command_lanes l WHERE (l.type, l.owner) IN (
  SELECT e.type, e.owner FROM (
    SELECT w.type, w.owner FROM unnest($1::text[], $2::text[], $3::smallint[], $4::timestamptz[]) w(type, owner, line, since) GROUP BY 1, 2
    HAVING bool_and((SELECT true FROM {schema}.queued_commands q WHERE ` + inLineSQL + ` AND q.due_at >= w.since ` + firstDueSQL + ` LIMIT 1) IS NULL) OFFSET 0) e
   WHERE (SELECT true FROM {schema}.queued_commands q WHERE q.type = e.type AND q.owner = e.owner AND q.due_at IS NOT NULL
           ORDER BY q.line, q.due_at LIMIT 1) IS NULL)`

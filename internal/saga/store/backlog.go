package store

import (
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Checkpoints are the positions after which unfinished work begins.
type Checkpoints struct {
	// Log changes whenever positions may have got another meaning, as after a failover or a restore.
	Log      string
	Events   int64 // of the saga's event consumer
	Commands int64 // of the dispatcher; an unfinished command before it is in the table queued_commands
}

// QueuedCommand is a command in the outbox.
type QueuedCommand struct {
	Position int64
	ID       uuid.UUID
	Target   string // in its stored form
}

// BacklogQuery selects a [Backlog].
type BacklogQuery struct {
	Targets, Types []string
	// Tenants lists the tenants of the commands. It is nil in a store without tenants.
	Tenants []string
	// Applied is the position up to which the transaction is applying the saga's events, or 0.
	Applied int64
	// Appended is the number of events that the transaction has appended.
	Appended int
	// Known is the position up to which the caller has the backlog from [Store.ReadAhead], or 0. Queued lists the
	// commands for Targets up to there.
	Known  int64
	Queued []QueuedCommand
}

// Backlog is the unfinished work that a command could overtake if it ran in the saga's transaction.
type Backlog struct {
	Checkpoints
	// Halted is set if events of the saga are blocked or in a backlog, unless they belong to other tenants, or if an operator has paused the dispatcher.
	Halted bool
	// TooLong is set if Targets and Events may be incomplete.
	TooLong bool
	// Messages is the number of outbox rows that were searched.
	Messages int
	// Targets lists the targets that have unfinished commands, in the outbox or among the waiting ones.
	Targets []string
	// Paused lists the command types that an operator has paused.
	Paused []string
	// Events holds the saga's unread events after BacklogQuery.Known, including those that this transaction has appended.
	Events []eventstore.RecordedEvent
}

// Limits of one read of the backlog. They bound its cost.
const (
	maxBacklogMessages  = 10000
	maxBacklogPositions = 20000
	maxBacklogEvents    = 5000
)

// ReadBacklog fills into.
func (s Store) ReadBacklog(b *pgx.Batch, q BacklogQuery, into *Backlog) {
	consumer, after := EventsConsumer(s.Saga), max(q.Applied, q.Known)
	positions, ids, targets := make([]int64, len(q.Queued)), make([]string, len(q.Queued)), make([]string, len(q.Queued))
	for n, c := range q.Queued {
		positions[n] = c.Position
		ids[n] = c.ID.String()
		targets[n] = c.Target
	}
	window, limit := maxBacklogPositions+q.Appended, maxBacklogEvents+q.Appended
	var drawn int64
	b.Queue(s.sql(backlogSQL), consumer, q.Known, maxBacklogMessages, q.Targets, positions, ids, targets, q.Tenants).
		QueryRow(scan(&into.Log, &into.Checkpoints.Events, &into.Commands, &drawn, &into.Halted, &into.Messages, &into.Paused, &into.Targets))
	b.Queue(s.sql(backlogEventsSQL), consumer, after, q.Types, limit, window).Query(func(rows pgx.Rows) (err error) {
		var size int
		into.Events, size, err = eventlog.Collect(rows, q.Appended)
		into.TooLong = into.Messages == maxBacklogMessages || drawn > max(after, into.Checkpoints.Events)+int64(window) ||
			len(into.Events) == limit || size >= pagesize.Bytes
		return err
	})
	// The checkpoint may have passed an event that was held back between the two statements.
	b.Queue(s.sql(`SELECT `+heldBackSQL("$2")), consumer, q.Tenants).QueryRow(func(row pgx.Row) error {
		var heldBack bool
		err := row.Scan(&heldBack)
		into.Halted = into.Halted || heldBack
		return err
	})
}

// ReadCheckpoints reads the checkpoints and the safe head.
func (s Store) ReadCheckpoints(b *pgx.Batch, into *Checkpoints, safeHead *int64) {
	b.Queue(s.sql(`SELECT `+checkpointsSQL), EventsConsumer(s.Saga)).QueryRow(scan(&into.Log, &into.Events, &into.Commands))
	b.Queue(s.sql(eventlog.SafeHeadSQL), 0).QueryRow(func(row pgx.Row) error {
		var safe *int64 // NULL for an empty log
		err := row.Scan(nil, &safe, nil, nil, nil, nil)
		if safe != nil {
			*safeHead = *safe
		}
		return err
	})
}

// BacklogPage is a part of the backlog that no transaction can add to.
type BacklogPage struct {
	// Through is the position up to which the page is complete. It may also have later entries.
	Through int64
	Events  []eventstore.RecordedEvent
	Queued  []QueuedCommand // finished or not
}

// ReadAhead reads the events of the given types and the commands that follow from, as far as one read and the safe head allow.
func (s Store) ReadAhead(b *pgx.Batch, types []string, from Checkpoints, safeHead int64, into *BacklogPage) {
	into.Through = min(safeHead, from.Events+maxBacklogPositions)
	b.Queue(s.sql(eventsAheadSQL), from.Events, into.Through, types, maxBacklogEvents).Query(func(rows pgx.Rows) (err error) {
		var size int
		into.Events, size, err = eventlog.Collect(rows, 0)
		if n := len(into.Events); n == maxBacklogEvents || size >= pagesize.Bytes {
			into.Through = into.Events[n-1].Position.Ordinal()
		}
		return err
	})
	b.Queue(s.sql(commandsAheadSQL), from.Commands, maxBacklogMessages).Query(func(rows pgx.Rows) error {
		var c QueuedCommand
		var id *uuid.UUID // NULL unless the row is a command
		read, err := pgx.ForEachRow(rows, []any{&c.Position, &id, &c.Target}, func() error {
			if id != nil {
				c.ID = *id
				into.Queued = append(into.Queued, c)
			}
			return nil
		})
		if read.RowsAffected() == maxBacklogMessages {
			into.Through = min(into.Through, c.Position)
		}
		return err
	})
}

const (
	checkpointSQL  = `coalesce((SELECT g.floor FROM {schema}.segments_of($1, 1) g WHERE g.segment = 0), 0)`
	dispatchedSQL  = `coalesce((SELECT g.floor FROM {schema}.segments_of('commands', 1) g WHERE g.segment = 0), 0)`
	checkpointsSQL = `concat(extract(epoch FROM pg_postmaster_start_time()), ' ', '{schema}.log_position'::regclass::oid) AS log, ` +
		checkpointSQL + ` AS events, ` + dispatchedSQL + ` AS commands`
	unfinishedSQL = `(SELECT o.finished_at FROM {schema}.operations o WHERE o.id = q.id) IS NULL`
	unreadSQL     = `greatest($2::bigint, ` + checkpointSQL + `)`
)

var (
	// In backlogSQL, "IS TRUE" makes the planner hash the targets instead of joining them. It reads the checkpoint and
	// the waiting commands in one snapshot, because a command becomes a waiting one when the checkpoint passes it.
	backlogSQL = `
WITH c AS MATERIALIZED (SELECT ` + checkpointsSQL + `),
queued AS MATERIALIZED ` + eventlog.NextRowsSQL("o.id, o.topic, o.key", "(SELECT greatest($2::bigint, c.commands) FROM c)", "$3") + `
SELECT c.log, c.events, c.commands, coalesce(pg_sequence_last_value('{schema}.log_position'::regclass), 0),
       ` + heldBackSQL("$8") + `
         OR (` + registry.StateSQL("'commands'", "1") + ` <> 'running') IS TRUE,
       (SELECT count(*) FROM queued), ` + queue.PausedTypesSQL + `,
       ARRAY(SELECT q.key FROM queued q
              WHERE CASE WHEN q.topic = 'commands' AND (q.key IN (SELECT unnest($4::text[]))) IS TRUE THEN ` + unfinishedSQL + ` END
             UNION ALL
             SELECT q.key FROM unnest($5::bigint[], $6::text[]::uuid[], $7::text[]) q(position, id, key)
              WHERE CASE WHEN q.position > c.commands THEN ` + unfinishedSQL + ` END
             UNION ALL
             SELECT u.key FROM unnest($4::text[]) u(key), LATERAL (` + queue.OfKeySQL("", "u.key") + ` LIMIT 1) q)
  FROM c`

	backlogEventsSQL = eventsSQL("(SELECT "+unreadSQL+")", "(SELECT "+unreadSQL+" + $5::bigint)")
	eventsAheadSQL   = eventsSQL("$1::bigint", "$2::bigint")

	commandsAheadSQL = `
SELECT q.first_position, CASE WHEN q.topic = 'commands' THEN q.id::text END, q.key
  FROM ` + eventlog.NextRowsSQL("o.first_position, o.id, o.topic, o.key", "$1::bigint", "$2") + ` q ORDER BY 1`
)

// heldBackSQL is true if the consumer $1 holds back events of one of the tenants in a parameter, or any if that is NULL.
func heldBackSQL(tenants string) string {
	tenants += "::text[]"
	return `CASE WHEN ` + tenants + ` IS NULL THEN ` + parking.HasBlockedSQL("$1", "1") + ` ELSE ` + parking.HoldsUpSQL("$1", "1", tenants) + ` END`
}

// eventsSQL selects one page of at most $4 events of the types $3 in (after, through].
func eventsSQL(after, through string) string {
	return pagesize.SQL(eventlog.Columns, `
SELECT e.* FROM `+eventlog.RangeSQL("e.*", after, through)+` e
 WHERE `+upcast.SelectsSQL("$3::text[]")+`
 ORDER BY e.position LIMIT $4`, "position", pagesize.EventSize, pagesize.Bytes)
}

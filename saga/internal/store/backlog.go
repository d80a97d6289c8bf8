package store

import (
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/pg/eventlog"
	"github.com/daybook-go/daybook/internal/pg/pagesize"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Backlog is the unfinished work that a command could overtake if it ran in the saga's transaction.
type Backlog struct {
	// Unknown is set if the other fields may be incomplete: the backlog is too long, or events of the saga are blocked. It
	// is also set if an operator has paused the dispatcher.
	Unknown bool
	// Targets lists the targets that have unfinished commands in the outbox.
	Targets []string
	// Events holds the saga's events after its checkpoint, including those that this transaction has appended.
	Events []eventstore.RecordedEvent
}

// Limits of a [Backlog]. They bound the cost of reading it.
const (
	maxBacklogMessages  = "10000"
	maxBacklogPositions = "20000"
	maxBacklogEvents    = 5000
)

// ReadBacklog fills into for the given targets and event types. It omits the events up to the position after, which the
// transaction is applying.
func (s Store) ReadBacklog(b *pgx.Batch, targets, types []string, after int64, into *Backlog) {
	consumer := EventsConsumer(s.Saga)
	b.Queue(s.sql(backlogSQL), consumer, after, targets).QueryRow(scan(&into.Unknown, &into.Targets))
	b.Queue(s.sql(backlogEventsSQL), consumer, after, types, maxBacklogEvents).Query(func(rows pgx.Rows) (err error) {
		var size int
		into.Events, size, err = eventlog.Collect(rows, 0)
		into.Unknown = into.Unknown || len(into.Events) == maxBacklogEvents || size >= pagesize.Bytes
		return err
	})
}

var (
	checkpointSQL = `greatest($2::bigint, (SELECT g.floor FROM {schema}.segments_of($1, 1) g WHERE g.segment = 0))`
	dispatchedSQL = `coalesce((SELECT g.floor FROM {schema}.segments_of('commands', 1) g WHERE g.segment = 0), 0)`

	// In backlogSQL, "IS TRUE" makes the planner hash the targets instead of joining them.
	backlogSQL = `
WITH queued AS MATERIALIZED ` + eventlog.NextRowsSQL("o.id, o.topic, o.key", dispatchedSQL, maxBacklogMessages) + `
SELECT (SELECT count(*) FROM queued) = ` + maxBacklogMessages + `
       OR coalesce(pg_sequence_last_value('{schema}.log_position'::regclass), 0) > ` + checkpointSQL + ` + ` + maxBacklogPositions + `
       OR ` + parking.HasBlockedSQL("$1", "1") + `
       OR (` + registry.StateSQL("'commands'", "1") + ` <> 'running') IS TRUE,
       ARRAY(SELECT q.key FROM queued q
              WHERE CASE WHEN q.topic = 'commands' AND (q.key IN (SELECT unnest($3::text[]))) IS TRUE
                         THEN (SELECT o.finished_at FROM {schema}.operations o WHERE o.id = q.id) IS NULL END)`
)

var backlogEventsSQL = pagesize.SQL(eventlog.Columns, `
SELECT e.* FROM `+eventlog.RangeSQL("e.*", "(SELECT "+checkpointSQL+")", "(SELECT "+checkpointSQL+" + "+maxBacklogPositions+")")+` e
 WHERE `+upcast.SelectsSQL("$3::text[]")+`
 ORDER BY e.position LIMIT $4`, "position", pagesize.EventSize, pagesize.Bytes)

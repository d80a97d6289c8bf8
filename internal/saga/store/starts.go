package store

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// startWindow limits the search for start events to the beginning of a stream, and that for the events of a command to
// those just before a start event, so that long streams cost no more.
const startWindow = 100

var startEventsSQL = `
SELECT ` + eventlog.Columns + ` FROM unnest($1::text[]) u(stream), LATERAL ` + eventlog.OfStreamSQL("e.*", "u.stream") + ` e
 WHERE e.version <= $3 AND e.type = ANY ($2::text[])`

// StartEvents reads the events of the given types among the first events of each stream.
func (s Store) StartEvents(ctx context.Context, db pgsql.DB, streams, types []string) ([]eventstore.RecordedEvent, error) {
	rows, _ := db.Query(ctx, s.sql(startEventsSQL), streams, types, startWindow) // Collect returns the error
	events, _, err := eventlog.Collect(rows, len(streams))
	return events, s.wrap("read start events", err)
}

// IsFirstRun reports whether the key of a run has no earlier run that is still stored.
func (s Store) IsFirstRun(ctx context.Context, db pgsql.DB, id ID) (first bool, _ error) {
	const sql = `SELECT NOT EXISTS (SELECT FROM {schema}.sagas WHERE saga = $1 AND key = $2 AND run < $3)`
	err := db.QueryRow(ctx, s.sql(sql), s.Saga, id.Key, id.Run).Scan(&first)
	return first, s.wrap("look for earlier runs", err)
}

// NextStart is a start event whose key has a run that awaits the result of a command.
type NextStart struct {
	Run     ID
	Event   *eventstore.RecordedEvent
	Command uuid.UUID
	Scope   string // of the command's idempotency key
}

// FollowExecution returns the start events that follow the success, the refusal or an event of their run's command.
func (s Store) FollowExecution(ctx context.Context, tx pgx.Tx, starts []NextStart) (map[Delivery]bool, error) {
	if len(starts) == 0 {
		return nil, nil
	}
	var c columns
	for _, start := range starts {
		e := start.Event
		c.add(start.Command.String(), start.Scope, e.Stream.String(), int64(e.Version), e.RecordedAt)
	}
	found, n := map[Delivery]bool{}, 0
	rows, _ := tx.Query(ctx, s.sql(followExecutionSQL), c.appendTo(startWindow)...)
	_, err := pgx.ForEachRow(rows, []any{&n}, func() error {
		found[starts[n].Run.Delivery(starts[n].Event.ID)] = true
		return nil
	})
	return found, s.wrap("look for executed commands", err)
}

// followExecutionSQL has three sources. An outcome is stored with the events, but only under an idempotency key. Every
// command has an operation, but that finishes later. The last events of the stream serve for a command without a key.
var followExecutionSQL = `
SELECT u.nth - 1
  FROM unnest($2::text[], $3::text[], $4::text[], $5::bigint[], $6::timestamptz[]) WITH ORDINALITY u(command, scope, stream, version, at, nth)
 WHERE (SELECT true FROM {schema}.outcomes o WHERE o.scope = u.scope AND o.key = u.command AND o.kind IN (0, 1) AND o.stored_at <= u.at LIMIT 1)
    OR (SELECT o.state IN ('done', 'refused') AND o.finished_at <= u.at FROM {schema}.operations o WHERE o.id = u.command::uuid)
    OR (SELECT true FROM ` + eventlog.OfStreamSQL("e.version, e.causation_id", "u.stream") + ` e
         WHERE e.version BETWEEN u.version - $1::int AND u.version AND e.causation_id = u.command LIMIT 1)`

// FreeKey lets another run of a key start before this one has ended.
func (c *Changes) FreeKey(id ID) { c.freed.add(id.Key, id.Run) }

const freeKeySQL = `
UPDATE {schema}.sagas s SET reopened = true FROM unnest($2::text[], $3::int[]) u(key, run)
 CROSS JOIN LATERAL (SELECT x.ctid AS at FROM {schema}.sagas x WHERE x.saga = $1 AND x.key = u.key AND x.run = u.run OFFSET 0) r
 WHERE s.ctid = r.at`

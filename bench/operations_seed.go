package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga/schedule"
)

// eventsPerTrip are in three streams: a booking, its four legs and five counts.
const eventsPerTrip = 10

// tripApp has a saga, a view, a job, and the projection "failing", which creates a dead letter.
func tripApp(e *env, schema string) *daybook.App {
	app := daybook.New(e.pool, daybook.Config{
		Schema: schema, Logger: slog.New(slog.DiscardHandler), Projections: projection.Config{Attempts: 1},
		Store: postgres.Config{Clock: func() time.Time { return time.Now().Add(-time.Hour) }}, // earlier than the copies
	})
	bus.HandleAggregate(app.Bus(), tripMove, daybook.Aggregate(app, tripType), func(c move) string { return c.Trip },
		func(c move, _ int) ([]moved, error) { return []moved{{c.Leg}}, nil })
	app.Sagas(tripSaga)
	view := totals
	view.StoreSchema, view.Schema = schema, schema+"_views"
	app.Project(view, projection.Projection{
		Name: "failing", Version: 1, ForeignTables: true, Effects: projection.FromBeginning, Events: tripEvents, StoreSchema: schema,
		Handlers: []projection.Handler{projection.Handle(func(context.Context, pgx.Tx, projection.Event[booked]) error { return errors.New("no fare") })},
	})
	app.Schedule(schedule.Job{Name: "report", Cron: "* * * * * *", Missed: schedule.Once, Run: func(context.Context, schedule.Firing) error { return nil }})
	return app
}

// seedTrips runs the trip "t" and copies its rows as "t1", "t2" and so on, spread over the last hour. The projection
// "failing" stays at the start of the log, so its lag grows with the store.
func seedTrips(ctx context.Context, e *env, schema string, events int) error {
	if err := runTrip(ctx, e, schema); err != nil {
		return err
	}
	var stride int
	if err := e.pool.QueryRow(ctx, "SELECT last_value FROM "+schema+".log_position").Scan(&stride); err != nil {
		return err
	}
	trips := events / eventsPerTrip
	position := func(column string) string { return fmt.Sprintf("%s + n * %d", column, stride) }
	at := func(column string) string {
		return fmt.Sprintf("%s - interval '1 hour' * (1 - n / %d.0)", column, trips)
	}
	id := func(column string) string { // keeps causation intact, and index inserts sequential
		return fmt.Sprintf("overlay(nullif(%s::text, '') PLACING lpad(to_hex(n), 8, '0') FROM 1)", column)
	}
	const stream, key, correlation = "stream_id || n", "key || n", "correlation_id || n"
	var copies errgroup.Group
	for table, changed := range map[string]map[string]string{
		"events": {
			"position": position("position"), "recorded_at": at("now()"), "id": id("id") + "::uuid", "stream_id": stream,
			"correlation_id": correlation, "causation_id": "coalesce(" + id("causation_id") + ", '')",
		},
		"streams": {"stream_id": stream, "floor_position": position("floor_position")},
		"sagas": {
			"key": key, "correlation_id": correlation, "started_by": id("started_by") + "::uuid", "began": position("began"),
			"position": position("position"), "started_at": at("started_at"), "changed_at": at("changed_at"), "ended_at": at("ended_at"),
		},
		"saga_history":  {"key": key, "position": position("position"), "event": id("event") + "::uuid"},
		"saga_commands": {"key": key, "position": position("position"), "command": id("command") + "::uuid"},
	} {
		copies.Go(func() error { return copyRows(ctx, e, schema+"."+table, trips-1, changed) })
	}
	if err := copies.Wait(); err != nil {
		return err
	}
	_, err := e.pool.Exec(ctx, pgsql.Expand(fmt.Sprintf(`SELECT setval('{schema}.log_position', %[1]d);
		UPDATE {schema}.segments SET floor = %[1]d WHERE consumer <> 'failing'`, trips*stride), schema))
	return errors.Join(err, checkRowCount(ctx, e.pool, schema+".events", int64(events)), checkRowCount(ctx, e.pool, schema+".sagas", int64(trips)))
}

// seedCommands stores finished operations, of which the latest 1,000 have failed, and 5,000 queued commands.
func seedCommands(ctx context.Context, e *env, schema string, finished int) error {
	_, err := e.pool.Exec(ctx, pgsql.Expand(fmt.Sprintf(`
INSERT INTO {schema}.operations (id, type, state, reason, finished_at)
SELECT md5(n::text)::uuid, 'trip.move', CASE WHEN n <= 1000 THEN 'failed' ELSE 'done' END, CASE WHEN n <= 1000 THEN 'no seat' ELSE '' END,
       now() - n * interval '10 ms' FROM generate_series(1, %d) n;
INSERT INTO {schema}.failed_commands (id, position, scope, idempotency_key, key_used, attempts, recorded_at, key, type, content_type, tenant,
       correlation_id, causation_id, actor, headers, data)
SELECT md5(n::text)::uuid, 1001 - n, '', n, false, 5, now(), 'trip-t' || n, 'trip.move', '', '', '', '', '', '', '' FROM generate_series(1, 1000) n;
SELECT {schema}.ensure_ranges(3);
INSERT INTO {schema}.outbox (first_position, last_position, id, partition, topic, key, type, content_type, data)
SELECT p, p, gen_random_uuid(), 0, 'commands', 'trip-t' || p, 'trip.queued', '', ''
  FROM (SELECT nextval('{schema}.log_position') AS p FROM generate_series(1, 5000)) positions`, finished), schema))
	return err
}

func runTrip(ctx context.Context, e *env, schema string) error {
	app := tripApp(e, schema)
	booking, err := tripEvents.Encode(booked{Legs: tripSteps})
	if err := errors.Join(err, app.Migrate(ctx)); err != nil {
		return err
	}
	return app.Run(ctx, func(ctx context.Context) error {
		_, err := app.Store().Append(eventstore.WithMetadata(ctx, eventstore.Metadata{CorrelationID: "request-"}),
			eventstore.To(eventstore.NewStreamID("booking", "t"), eventstore.NoStream, booking),
			eventstore.To(counter.Stream("t"), eventstore.NoStream, slices.Repeat([]eventstore.EventData{count()}, eventsPerTrip-1-tripSteps)...))
		for _, rows := range []string{"sagas WHERE state = 'completed'", "letters", "schedule_firings"} {
			if err == nil {
				err = reaches(ctx, e, rows, "SELECT count(*) FROM "+schema+"."+rows, 1)
			}
		}
		return err
	})
}

// copyRows adds copies of a table's rows. changed maps columns to expressions, in which n numbers the copy from 1.
func copyRows(ctx context.Context, e *env, table string, copies int, changed map[string]string) error {
	var columns []string
	err := e.pool.QueryRow(ctx, `SELECT array_agg(attname ORDER BY attnum) FROM pg_attribute
		WHERE attrelid = $1::regclass AND attnum > 0 AND NOT attisdropped`, table).Scan(&columns)
	if err != nil {
		return err
	}
	for i, column := range columns {
		columns[i] = cmp.Or(changed[column], column)
	}
	// The lateral subquery stores the copies in the order of n.
	_, err = e.pool.Exec(ctx, fmt.Sprintf(`WITH original AS MATERIALIZED (TABLE %[1]s)
		INSERT INTO %[1]s SELECT c.* FROM generate_series(1, %d) n, LATERAL (SELECT %s FROM original OFFSET 0) c`,
		table, copies, strings.Join(columns, ", ")))
	return err
}

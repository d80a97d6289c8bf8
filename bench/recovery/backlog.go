// Package recovery measures how fast workers catch up: after crashes, and on a slow database.
package recovery

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/projection"
)

const (
	backlogEvents  = 3000
	backlogStreams = 30
	trickleEvery   = 250 * time.Millisecond
)

type entered struct{}

var events = eventstore.NewCatalog(eventstore.TypeOf[entered]("journal.entered"))

// delaySQL takes 300 ms the first time that a transaction runs it.
const delaySQL = `SELECT set_config('bench.delayed', 'yes', true), pg_sleep(0.3) WHERE current_setting('bench.delayed', true) IS DISTINCT FROM 'yes'`

var journal = projection.Projection{
	Name: "journal", Version: 1, Effects: projection.FromBeginning, Events: events, Tables: []string{"journal"},
	Setup: func(ctx context.Context, tx pgx.Tx) error {
		_, err := tx.Exec(ctx, `CREATE TABLE journal (position bigint, tenant text, PRIMARY KEY (tenant, position))`)
		return err
	},
	Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, _ pgx.Tx, e projection.Event[entered]) error {
		projection.Queue(ctx, delaySQL)
		projection.Queue(ctx, `INSERT INTO journal VALUES ($1, $2)`, e.Position.Ordinal(), e.Metadata.Tenant)
		return nil
	})},
}

// DrainTime appends a backlog to an empty database, and then four events a second. It returns the milliseconds until a
// projection with slow transactions has applied the backlog.
func DrainTime(ctx context.Context, pool *pgxpool.Pool, tenants bool) (float64, error) {
	app := daybook.New(pool, daybook.Config{Tenants: tenants, Logger: slog.New(slog.DiscardHandler)})
	defer app.Close()
	app.Project(journal)
	if err := app.Migrate(ctx); err != nil {
		return 0, err
	}
	var tenant string
	if tenants {
		tenant = "acme"
		if err := app.Tenants().Add(ctx, tenant); err != nil {
			return 0, err
		}
	}
	var took time.Duration
	err := app.Run(ctx, func(ctx context.Context) (err error) {
		took, err = drain(ctx, app, pool, tenant)
		return err
	})
	return took.Seconds() * 1000, errors.Join(err, ctx.Err())
}

func drain(ctx context.Context, app *daybook.App, pool *pgxpool.Pool, tenant string) (time.Duration, error) {
	const appliedSQL = `SELECT count(*) > $1 FROM journal_v1.journal`
	if err := enter(ctx, app, tenant, 1, 1); err != nil {
		return 0, err
	}
	if err := until(ctx, pool, appliedSQL, 0); err != nil { // the worker has started
		return 0, err
	}
	if err := enter(ctx, app, tenant, backlogStreams, backlogEvents/backlogStreams); err != nil {
		return 0, err
	}
	began := time.Now()
	drained := make(chan error, 1)
	go func() { drained <- until(ctx, pool, appliedSQL, backlogEvents) }()
	for ticks := time.Tick(trickleEvery); ; {
		select {
		case err := <-drained:
			return time.Since(began), err
		case <-ticks:
			if err := enter(ctx, app, tenant, 1, 1); err != nil {
				return 0, err
			}
		}
	}
}

// enter appends to several streams in one transaction.
func enter(ctx context.Context, app *daybook.App, tenant string, streams, perStream int) error {
	data, err := events.Encode(entered{})
	if err != nil {
		return err
	}
	if tenant != "" {
		ctx = daybook.WithTenant(ctx, tenant)
	}
	writes := make([]eventstore.Write, streams)
	for i := range writes {
		stream := eventstore.NewStreamID("journal", strconv.Itoa(i)).InTenant(tenant)
		writes[i] = eventstore.To(stream, eventstore.AnyVersion, slices.Repeat([]eventstore.EventData{data}, perStream)...)
	}
	_, err = app.Store().Append(ctx, writes...)
	return err
}

// until polls a query until it returns true.
func until(ctx context.Context, pool *pgxpool.Pool, sql string, args ...any) error {
	for {
		var reached bool
		if err := pool.QueryRow(ctx, sql, args...).Scan(&reached); err != nil {
			return fmt.Errorf("wait for %q: %w", sql, err)
		} else if reached {
			return nil
		}
		backoff.Sleep(ctx, 10*time.Millisecond) // paces the polls
	}
}

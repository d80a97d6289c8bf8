//go:build unix

package pgbouncer

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
)

type total struct{ Cents int64 }

// scaledView and scaledEntries multiply each deposit by their version.
func scaledView(name string, version int, inline bool) projection.View[string, total] {
	return projection.View[string, total]{Name: name, Version: version, CompatibleWith: projection.NoVersion, Inline: inline, Events: events, Folds: []projection.Fold[string, total]{
		projection.On(projection.ByStream, func(s total, e projection.Event[deposited]) total {
			return total{s.Cents + e.Payload.Cents*int64(version)}
		}),
	}}
}

func scaledEntries(version int) projection.Projection {
	return projection.Projection{
		Name: "entries", Version: version, Effects: projection.FromBeginning, Events: events, Tables: []string{"entries"},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE entries (cents bigint)")
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, _ pgx.Tx, e projection.Event[deposited]) error {
			projection.Queue(ctx, "INSERT INTO entries VALUES ($1)", e.Payload.Cents*int64(version))
			return nil
		})},
	}
}

func TestRebuild(t *testing.T) {
	url := serve(t)
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	cfg, err := pgxpool.ParseConfig(url)
	check(t, err)
	_, err = postgres.DetectPooler(ctx, cfg)
	check(t, err)
	pool := livetest.Connect(t, cfg)
	operator, names := admin.New(pool, ""), []string{"totals", "inline_totals", "entries"}
	for version := 1; version <= 2; version++ {
		async, inline := scaledView(names[0], version, false), scaledView(names[1], version, true)
		app := daybook.New(pool, daybook.Config{})
		app.Project(async, inline, scaledEntries(version))
		check(t, app.Migrate(ctx))
		store, err := app.Open(ctx)
		check(t, err)
		stop := livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
		token := service{T: t, store: livetest.Engine(store)}.mustAppend("account", "a", deposited{10})
		want := int64(10 * version * version)
		for _, name := range names {
			livetest.Until(t, pool, "the switch", "SELECT role = 'active' FROM daybook.projection_versions WHERE consumer = $1 AND version = $2", name, version)
			livetest.Until(t, pool, "the rows of "+name, "SELECT coalesce(sum(cents), 0)::bigint = $1 FROM readmodels."+name, want)
			livetest.Exec(t, pool, "UPDATE readmodels."+name+" SET cents = 0")
			check(t, operator.Rebuild(ctx, name))
		}
		for _, name := range names {
			check(t, operator.Wait(ctx, name, nil))
			if got := livetest.QueryValue[int64](t, pool, "SELECT sum(cents)::bigint FROM readmodels."+name); got != want {
				t.Errorf("rebuilt %s has %d, want %d", name, got, want)
			}
		}
		for _, v := range []projection.View[string, total]{async, inline} {
			if report, err := operator.Verify(ctx, v.Name, nil); err != nil || report.Rows != 1 || report.Different != 0 {
				t.Errorf("verify %s: %+v, %v", v.Name, report, err)
			}
			page, err := v.Find(ctx, pool, projection.Query{Where: map[string]any{"cents": want}}, projection.AtLeast(token), projection.Within(timeout))
			if err != nil || len(page.Rows) != 1 {
				t.Errorf("find in %s: %+v, %v", v.Name, page, err)
			}
		}
		stop()
	}
}

//go:build unix

package pgbouncer

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
)

func TestWatchBehindPooler(t *testing.T) {
	url := serve(t)
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	cfg, err := pgxpool.ParseConfig(url)
	check(t, err)
	_, err = postgres.DetectPooler(ctx, cfg)
	check(t, err)
	pool, view := livetest.Connect(t, cfg), scaledView("totals", 1, false)
	app := daybook.New(pool, daybook.Config{})
	app.Project(view)
	check(t, app.Migrate(ctx))
	store, err := app.Open(ctx)
	check(t, err)
	livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	var want int64
	for row, err := range view.Watch(ctx, pool, "a") {
		if row.Cents != want || err != nil && !errors.Is(err, projection.ErrNotFound) {
			t.Fatalf("got %d, %v; want %d", row.Cents, err, want)
		}
		if want += 10; want > 30 {
			break
		}
		service{T: t, store: livetest.Engine(store)}.mustAppend("account", "a", deposited{10})
	}
}

package e2e_test

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestGaugesAreReadWhileTheApplicationsPoolIsExhausted(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	cfg := pgtest.New(t).Config()
	cfg.MaxConns = 1
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	livetest.Check(t, err)
	t.Cleanup(pool.Close)
	app := startMetered(t, pool, apptest.RegisterShop, daybook.API)
	conn, err := pool.Acquire(t.Context())
	livetest.Check(t, err)
	defer conn.Release()
	app.await(series{"collector.up": 1})
}

func TestMetricsCountAFailedQueuedCommandOnce(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type charge struct{}
	app := startMetered(t, pgtest.New(t), func(app *daybook.App) {
		daybook.Handle(app, "charge", func(context.Context, string, charge) (bus.Reply, error) {
			return bus.Reply{}, errors.New("provider error")
		})
	})
	app.await(series{"command.queue.failures charge": 0})
	_, err := app.Enqueue(t.Context(), "812", charge{})
	livetest.Check(t, err)
	app.await(series{"command.queue.failures charge": 1, "command.duration failed charge _OTHER": 5})
	if n := app.collect()["command.duration failed charge expired"]; n != 0 {
		t.Errorf("%v commands expired, but none had a deadline", n)
	}
}

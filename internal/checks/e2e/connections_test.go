package e2e_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga/schedule"
)

func TestConnectionsOf120ViewsAnd3Sagas(t *testing.T) {
	testscale.Long(t)
	pool := pgtest.New(t)
	register := func(app *daybook.App) {
		apptest.RegisterOrders(app)
		for i := range 120 {
			app.Project(apptest.StatusView(fmt.Sprint("status", i)))
		}
		app.Sagas(apptest.CheckoutSaga("a", 1), apptest.CheckoutSaga("b", 1), apptest.CheckoutSaga("c", 1))
		app.Publish("orders", apptest.NewRecorder()) // even a standby takes a share of the relay
	}
	work := func(app *daybook.App, prefix string) {
		var callers errgroup.Group
		for i := range 32 {
			callers.Go(func() error {
				_, err := app.Send(t.Context(), fmt.Sprint(prefix, i), apptest.Place{Cents: 500})
				return err
			})
		}
		livetest.Check(t, callers.Wait())
		ctx, cancel := context.WithTimeout(t.Context(), 10*livetest.Timeout) // 120 views start and work on a few connections
		defer cancel()
		livetest.Check(t, app.WaitIdle(ctx))
		apptest.WantStatus(t, pool, apptest.StatusView("status119"), prefix+"31", "shipped")
	}
	start := func(pool *pgxpool.Pool) *daybook.App { // apptest.Start calls Health, whose slow reading takes one more
		app := apptest.New(t, pool, register)
		livetest.Check(t, app.Migrate(t.Context()))
		livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
		return app
	}
	activePool, activeConns := apptest.CountConns(t, pool)
	active := start(activePool)
	work(active, "first")

	standbyPool, standbyConns := apptest.CountConns(t, pool)
	standby := start(standbyPool)
	livetest.Until(t, pool, "both processes relay",
		"SELECT count(DISTINCT owner) = 2 FROM daybook.segments WHERE consumer = 'outbox-relay' AND expires_at > now()")
	work(standby, "second")
	livetest.Eventually(t, "the standby holds at most 4 connections", func() bool { // once those of the burst have closed
		open, _ := standbyConns.Add(0)
		return open <= 4
	})

	active.Close()
	work(standby, "third")
	standby.Close()
	for _, c := range []*apptest.ConnCount{activeConns, standbyConns} {
		if open, peak := c.Add(0); open != 0 || peak > 16 {
			t.Errorf("%d connections at the peak and %d after Close, want at most 16 and 0", peak, open)
		}
	}
}

func TestLockedSchedulesDoNotBlockTheSharedConnection(t *testing.T) {
	testscale.Long(t)
	pool := pgtest.New(t)
	tx, err := pool.Begin(t.Context())
	livetest.Check(t, err)
	defer func() { _ = tx.Rollback(t.Context()) }() // fails after the commit
	livetest.Exec(t, tx, "LOCK TABLE daybook.schedules IN EXCLUSIVE MODE")
	app := apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) {
		apptest.RegisterShop(app)
		app.Schedule(schedule.Job{Name: "nightly", Cron: "0 2 * * *", Missed: schedule.Once, Run: func(context.Context, schedule.Firing) error { return nil }})
	}))
	livetest.Until(t, pool, "registration waits", "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'relation')")
	apptest.PlaceOrder(t, app, "1")
	livetest.Check(t, apptest.WaitIdle(t, app))
	livetest.Check(t, tx.Commit(t.Context()))
	livetest.Until(t, pool, "the job is registered", "SELECT count(*) = 1 FROM daybook.schedules")
}

package daybook_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga/schedule"
)

// connCount counts the connections made from one pool's settings.
type connCount struct {
	mu         sync.Mutex
	open, peak int
}

func (c *connCount) add(n int) (open, peak int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.open += n
	c.peak = max(c.peak, c.open)
	return c.open, c.peak
}

func countConns(t *testing.T, pool *pgxpool.Pool) (*pgxpool.Pool, *connCount) {
	cfg, c := pool.Config(), new(connCount)
	cfg.MaxConnIdleTime = 2 * time.Second // above the polling intervals
	cfg.AfterConnect = func(context.Context, *pgx.Conn) error { c.add(1); return nil }
	cfg.BeforeClose = func(*pgx.Conn) { c.add(-1) }
	return livetest.Connect(t, cfg), c
}

func TestConnectionsOf120ViewsAnd3Sagas(t *testing.T) {
	testscale.Long(t)
	pool := postgrestest.New(t)
	register := func(app *daybook.App) {
		registerOrders(app)
		for i := range 120 {
			app.Project(statusView(fmt.Sprint("status", i)))
		}
		app.Sagas(checkoutSaga("a", 1), checkoutSaga("b", 1), checkoutSaga("c", 1))
		app.Publish("orders", newRecorder()) // even a standby takes a share of the relay
	}
	work := func(app *daybook.App, prefix string) {
		var callers errgroup.Group
		for i := range 32 {
			callers.Go(func() error {
				_, err := app.Send(t.Context(), fmt.Sprint(prefix, i), Place{500})
				return err
			})
		}
		livetest.Check(t, callers.Wait())
		livetest.Check(t, waitIdle(t, app))
		wantStatus(t, pool, statusView("status119"), prefix+"31", "shipped")
	}
	activePool, activeConns := countConns(t, pool)
	active := start(t, newApp(t, activePool, register))
	work(active, "first")

	standbyPool, standbyConns := countConns(t, pool)
	standby := start(t, newApp(t, standbyPool, register))
	livetest.Until(t, pool, "both processes relay",
		"SELECT count(DISTINCT owner) = 2 FROM daybook.segments WHERE consumer = 'outbox-relay' AND expires_at > now()")
	work(standby, "second")
	livetest.Eventually(t, "the standby holds at most 4 connections", func() bool { // once those of the burst have closed
		open, _ := standbyConns.add(0)
		return open <= 4
	})

	active.Close()
	work(standby, "third")
	standby.Close()
	for _, c := range []*connCount{activeConns, standbyConns} {
		if open, peak := c.add(0); open != 0 || peak > 16 {
			t.Errorf("%d connections at the peak and %d after Close, want at most 16 and 0", peak, open)
		}
	}
}

func TestLockedSchedulesDoNotBlockTheSharedConnection(t *testing.T) {
	testscale.Long(t)
	pool := postgrestest.New(t)
	tx, err := pool.Begin(t.Context())
	livetest.Check(t, err)
	defer func() { _ = tx.Rollback(t.Context()) }() // fails after the commit
	livetest.Exec(t, tx, "LOCK TABLE daybook.schedules IN EXCLUSIVE MODE")
	app := start(t, newApp(t, pool, func(app *daybook.App) {
		registerShop(app)
		app.Schedule(schedule.Job{Name: "nightly", Cron: "0 2 * * *", Run: func(context.Context, schedule.Firing) error { return nil }})
	}))
	livetest.Until(t, pool, "registration waits", "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'relation')")
	place(t, app, "1")
	livetest.Check(t, waitIdle(t, app))
	livetest.Check(t, tx.Commit(t.Context()))
	livetest.Until(t, pool, "the job is registered", "SELECT count(*) = 1 FROM daybook.schedules")
}

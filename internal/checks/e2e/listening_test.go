package e2e_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

// listenCounter counts the LISTEN statements of a pool and its copies.
type listenCounter struct {
	atomic.Int64
	session atomic.Uint32 // the server process of the last one
}

func (c *listenCounter) TraceQueryStart(ctx context.Context, conn *pgx.Conn, q pgx.TraceQueryStartData) context.Context {
	if strings.HasPrefix(q.SQL, "LISTEN") {
		c.session.Store(conn.PgConn().PID())
		c.Add(1)
	}
	return ctx
}

func (*listenCounter) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

// The workers have no ticks, so the view commits only because the API has asked.
func TestAPIListensOnlyForAReaderOfTheLog(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	workers := apptest.New(t, pool, apptest.RegisterShop, daybook.Workers)
	livetest.Check(t, workers.Migrate(t.Context()))
	store, err := workers.Open(t.Context())
	livetest.Check(t, err)
	livetest.StopTicks(t, livetest.Engine(store))
	apptest.Start(t, workers)
	var listens listenCounter
	cfg := pool.Config()
	cfg.ConnConfig.Tracer = &listens
	api := apptest.Start(t, apptest.New(t, livetest.Connect(t, cfg), apptest.RegisterShop, daybook.API))
	ctx, cancel := context.WithTimeout(t.Context(), livetest.Timeout)
	defer cancel()

	for _, id := range []string{"1", "2", "3"} {
		_, err := apptest.OrderStatus.Get(ctx, pool, id, projection.AtLeast(apptest.PlaceOrder(t, api, id).Token))
		livetest.Check(t, err)
	}
	for _, err := range apptest.OrderStatus.Watch(ctx, pool, "watched") {
		if !errors.Is(err, projection.ErrNotFound) {
			livetest.Check(t, err)
			break
		}
		apptest.PlaceOrder(t, api, "watched")
	}
	livetest.Check(t, api.WaitIdle(ctx))
	store, err = api.Open(ctx)
	livetest.Check(t, err)
	if h := store.Health(ctx); listens.Load() > 0 || h.State != "ok" {
		t.Errorf("the API has listened %d times, and its store is %s: %s", listens.Load(), h.State, h.Reason)
	}

	livetest.Check(t, livetest.Engine(store).Log().Wait(ctx, eventstore.Position{}))
	livetest.Eventually(t, "the API listens for its reader", func() bool { return listens.Load() > 0 })
}

func TestSpareWorkerListensOnlyAfterItsTakeover(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	register := func(app *daybook.App) {
		apptest.RegisterOrders(app)
		app.Project(apptest.OrderStatus)
	}
	first := apptest.Start(t, apptest.New(t, pool, register))
	livetest.Until(t, pool, "the first App has the leases of the view and the queue", "SELECT count(*) = 2 FROM daybook.segments WHERE expires_at > now()")
	cfg := pool.Config()
	var listens listenCounter
	cfg.ConnConfig.Tracer = &listens
	spare := apptest.Start(t, apptest.New(t, livetest.Connect(t, cfg), register))
	livetest.Eventually(t, "the spare listens at its start", func() bool { return listens.Load() > 0 })
	livetest.Until(t, pool, "the spare stops listening", "SELECT count(*) = 0 FROM pg_stat_activity WHERE pid = $1", listens.session.Load())

	before := listens.Load()
	first.Close()
	livetest.Eventually(t, "the spare listens again", func() bool { return listens.Load() > before })
	apptest.PlaceOrder(t, spare, "2")
	livetest.Check(t, apptest.WaitIdle(t, spare))
}

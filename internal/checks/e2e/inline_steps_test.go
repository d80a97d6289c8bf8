package e2e_test

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/projection"
)

// The view refuses the payment of one order, although the next step would overwrite that row.
// The saga's other steps stay local, and reach the view.
func TestLocalStepsFoldInlineViews(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	view := apptest.OrderStatus
	view.Inline = true
	cfg := daybook.Config{MaxConns: apptest.FewConns, Logger: slog.New(slog.DiscardHandler)}
	cfg.Sagas.LocalBudget = time.Minute
	app := daybook.New(pool, cfg)
	t.Cleanup(app.Close)
	apptest.RegisterOrders(app)
	app.Project(view)
	app.Sagas(apptest.Checkout)
	livetest.Check(t, app.Migrate(t.Context()))
	livetest.Exec(t, pool, "ALTER TABLE readmodels.order_status_v1 ADD CHECK (key <> '3' OR status <> 'paid')")
	for i := range 8 {
		apptest.PlaceOrder(t, app, fmt.Sprint(i))
	}
	apptest.Start(t, app)

	livetest.Until(t, pool, "seven orders are shipped", "SELECT count(*) >= 7 FROM daybook.events WHERE type = 'order.shipped'")
	got := livetest.QueryValue[string](t, pool, "SELECT string_agg(key || ' ' || status, ', ') FROM readmodels.order_status WHERE status <> 'shipped'")
	if got != "3 placed" {
		t.Errorf("the view has the unshipped orders %q, want only 3 as placed", got)
	}
	// Steps that pass through the outbox commit one after the other.
	const local = `
SELECT count(*) FROM daybook.events p JOIN daybook.events s USING (stream_id)
 WHERE p.type = 'order.paid' AND s.type = 'order.shipped' AND p.xmin = s.xmin`
	if n := livetest.QueryValue[int](t, pool, local); n != 7 {
		t.Errorf("%d orders were paid and shipped in one transaction, want 7", n)
	}
}

func TestLocalStepsDoNotBypassInlineHandlers(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	var handled atomic.Bool
	app := apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) {
		apptest.RegisterShop(app)
		app.Project(projection.Projection{Name: "shipments", Version: 1, ForeignTables: true, Inline: true, Events: apptest.Events, Handlers: []projection.Handler{
			projection.Handle(func(context.Context, pgx.Tx, projection.Event[apptest.Shipped]) error {
				handled.Store(true)
				return nil
			}),
		}})
	}))
	apptest.PlaceOrder(t, app, "1")
	livetest.Until(t, pool, "the order is shipped", "SELECT count(*) = 1 FROM daybook.events WHERE type = 'order.shipped'")
	if !handled.Load() {
		t.Error("the event was stored without its inline handler")
	}
}

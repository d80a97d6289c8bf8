package e2e_test

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

// These tests disturb three views while they share a scan. A page has five events.

var scannedViews = []string{"first", "second", "third"}

func scanConfig(t *testing.T) daybook.Config {
	return daybook.Config{
		Lease: 2 * time.Second, Projections: projection.Config{BatchSize: 5, Timeout: 2 * livetest.Timeout},
		Logger: slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})),
	}
}

// newTotalsApp returns a migrated App whose views add the cents of each order. Their folds call pass first.
func newTotalsApp(t *testing.T, pool *pgxpool.Pool, version int, pass func(view string, at eventstore.Position)) *daybook.App {
	app := daybook.New(pool, scanConfig(t))
	t.Cleanup(app.Close)
	for _, name := range scannedViews {
		app.Project(projection.View[string, apptest.Order]{Name: name, Version: version, CompatibleWith: version - 1, Events: apptest.Events, Folds: []projection.Fold[string, apptest.Order]{
			projection.On(projection.ByStream, func(o apptest.Order, e projection.Event[apptest.Placed]) apptest.Order {
				pass(name, e.Position)
				o.Cents += e.Payload.Cents
				return o
			}),
		}})
	}
	livetest.Check(t, app.Migrate(t.Context()))
	return app
}

func passAll(string, eventstore.Position) {}

// placeHundred appends a hundred events of one cent to an order.
func placeHundred(t *testing.T, app *daybook.App, id string) {
	placed, err := apptest.Events.Encode(apptest.Placed{Cents: 1})
	livetest.Check(t, err)
	for range 20 {
		write := eventstore.To(eventstore.NewStreamID("order", id), eventstore.AnyVersion, placed, placed, placed, placed, placed)
		_, err := app.Store().Append(t.Context(), write)
		livetest.Check(t, err)
	}
}

func awaitTotals(t *testing.T, pool *pgxpool.Pool, want string, views ...string) {
	t.Helper()
	for _, name := range views {
		livetest.Until(t, pool, name+" switches", "SELECT role = 'active' FROM daybook.projection_versions WHERE consumer = $1 AND version = 2", name)
		if got := livetest.QueryValue[string](t, pool, "SELECT string_agg(key || '=' || cents, ' ' ORDER BY key) FROM readmodels."+name); got != want {
			t.Errorf("%s has %s, want %s", name, got, want)
		}
	}
}

func runUntilTheEnd(t *testing.T, app *daybook.App) {
	livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
}

func TestStalledViewDoesNotHoldTheScan(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	placeHundred(t, newTotalsApp(t, pool, 1, passAll), "a")
	start, stall := apptest.NewGate(t, 1), apptest.NewGate(t, 20)
	runUntilTheEnd(t, newTotalsApp(t, pool, 2, func(view string, at eventstore.Position) {
		if start.Pass(at); view == "first" {
			stall.Pass(at)
		}
	}))
	start.Await(t, 3)
	start.Open()
	awaitTotals(t, pool, "a=100", "second", "third")
	stall.Open()
	awaitTotals(t, pool, "a=100", "first")
}

func TestFailoverDuringAScanLeavesNoLostEvent(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	server, primary := livetest.Server(t)
	var promoted atomic.Pointer[pgx.ConnConfig]
	cfg := primary.Config()
	cfg.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
		if to := promoted.Load(); to != nil {
			c.Port = to.Port
		}
		return nil
	}
	pool := livetest.Connect(t, cfg)
	writer := newTotalsApp(t, primary, 1, passAll)
	placeHundred(t, writer, "kept")
	start, late := apptest.NewGate(t, 1), apptest.NewGate(t, 150)
	early := apptest.NewGate(t, 20) // a view that waits there keeps the later pages in the scan
	app := newTotalsApp(t, pool, 2, func(view string, at eventstore.Position) {
		if start.Pass(at); view == "first" {
			early.Pass(at)
		}
		late.Pass(at)
	})

	standby, err := server.Standby(t.Context(), pgserver.Options{})
	livetest.Check(t, err)
	t.Cleanup(func() { livetest.Check(t, standby.Close()) })
	to, err := pgxpool.ParseConfig(standby.URL())
	livetest.Check(t, err)
	replica := livetest.Connect(t, to)
	livetest.Until(t, replica, "the standby has the first events", "SELECT count(*) = 100 FROM daybook.events")
	livetest.Exec(t, replica, "SELECT pg_promote()")
	placeHundred(t, writer, "lost")
	writer.Close()

	runUntilTheEnd(t, app)
	start.Await(t, 3)
	start.Open()
	late.Await(t, 2)
	promoted.Store(to.ConnConfig)
	livetest.Check(t, server.Close())
	successor := newTotalsApp(t, replica, 2, passAll)
	placeHundred(t, successor, "new")
	early.Open()
	late.Open()
	runUntilTheEnd(t, successor) // the first App may stop at the loss
	for _, name := range scannedViews {
		livetest.Until(t, replica, name+" has the new events", "SELECT EXISTS (SELECT FROM readmodels."+name+"_v2 WHERE key = 'new' AND cents >= 100)")
	}
	awaitTotals(t, replica, "kept=100 new=100", scannedViews...)
}

func TestErasureDuringAScanLeavesNoValue(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	start, middle := apptest.NewGate(t, 1), apptest.NewGate(t, 30)
	newApp := func(version int) *daybook.App {
		cfg := scanConfig(t)
		cfg.Privacy.KMS = privacy.LocalKeyset(fx.keyset)
		app := daybook.New(fx.pool, cfg)
		t.Cleanup(app.Close)
		daybook.Command(app, "card.enrol", daybook.Aggregate(app, cardType), Enrol.Decide)
		for _, name := range scannedViews {
			view := cardView(name, version, false)
			view.Folds[0] = projection.On(projection.ByStream, func(c Card, e projection.Event[Enrolled]) Card {
				start.Pass(e.Position)
				middle.Pass(e.Position)
				return foldCard(c, e)
			})
			app.Project(view)
		}
		livetest.Check(t, app.Migrate(t.Context()))
		return app
	}
	old := newApp(1)
	for n := range 60 {
		person := []string{"ann", "bob"}[n%2]
		_, err := old.Send(t.Context(), fmt.Sprint("card", n), Enrol{person, emailOf(person)})
		livetest.Check(t, err)
	}
	old.Close()
	app := newApp(2)
	runUntilTheEnd(t, app)
	start.Await(t, 3)
	start.Open()
	middle.Await(t, 3)
	forgotten := make(chan error, 1)
	go func() {
		_, err := app.Forget(fx.longContext(), "ann", "support", "ticket 7")
		forgotten <- err
	}()
	livetest.Until(t, fx.pool, "the erasure begins", "SELECT EXISTS (SELECT FROM daybook.erasures)")
	middle.Open()
	livetest.Check(t, <-forgotten)
	livetest.Check(t, apptest.WaitIdle(t, app))
	fx.wantEmailIn(fx.dumpTables(), "ann", "")
	for _, name := range scannedViews {
		const sql = "SELECT count(*) || ' rows, ' || count(*) FILTER (WHERE email = $1) || ' of Bob' FROM readmodels."
		if got := livetest.QueryValue[string](t, fx.pool, sql+name+"_v2", emailOf("bob")); got != "60 rows, 30 of Bob" {
			t.Errorf("%s has %s", name, got)
		}
	}
}

package e2e_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
	"github.com/daybook-go/daybook/projection/window"
)

type amountSet struct{ Cents int }

var amountEvents = eventstore.NewCatalog(eventstore.TypeOf[amountSet]("amount.set"))

func amountView(name string, key func(projection.Event[amountSet]) string) projection.View[string, int] {
	return projection.View[string, int]{Name: name, Version: 1, Events: amountEvents, Folds: []projection.Fold[string, int]{
		projection.On(key, func(sum int, e projection.Event[amountSet]) int { return sum + e.Payload.Cents }),
	}}
}

func amountWindow(name string, sharedIDs bool, key func(projection.Event[amountSet]) string) projection.Definition {
	return window.New(window.Config[int]{
		Name: name, Version: 1, Events: amountEvents, Windows: window.Tumbling(time.Hour), SharedIDs: sharedIDs,
		Folds: []window.Fold[int]{window.On(
			func(e projection.Event[amountSet]) (string, time.Time) { return key(e), e.RecordedAt },
			func(n int, _ projection.Event[amountSet]) (int, error) { return n + 1, nil })},
	})
}

func TestKeyOfSeveralCategoriesMustBeDeclared(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	byID := func(e projection.Event[amountSet]) string { return e.Stream.ID }
	start := func(sharedIDs bool) error {
		merged := amountView("merged", projection.ByStream)
		merged.SharedIDs = sharedIDs
		_, err := migrateAndOpen(t, pool, daybook.Config{Accept: []string{"key-merges-aggregates"}}, func(app *daybook.App) {
			for _, category := range []string{"order", "invoice"} {
				daybook.Aggregate(app, aggregate.Define(category, func(n int, _ amountSet) int { return n + 1 }, amountEvents))
			}
			app.Project(merged, amountWindow("hourly", sharedIDs, byID),
				amountView("apart", projection.ByStreamName), amountWindow("apart_hourly", false, projection.ByStreamName))
		})
		return err
	}
	err := start(false)
	apptest.WantError(t, err, `projection "merged"`, `projection "hourly"`, `["invoice" "order"]`, "ByStreamName", "SharedIDs: true")
	if strings.Contains(fmt.Sprint(err), `projection "apart`) {
		t.Errorf("a key with the category is refused: %v", err)
	}
	livetest.Check(t, start(true))
}

func TestUnregisteredCategoryIsHeldAndStopsTheNextRelease(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	app := apptest.Start(t, apptest.New(t, pool, apptest.RegisterShop))
	apptest.PlaceOrder(t, app, "1")
	livetest.Check(t, apptest.WaitIdle(t, app))

	placed, err := apptest.Events.Encode(apptest.Placed{})
	livetest.Check(t, err)
	_, err = app.Store().Append(t.Context(), eventstore.To(eventstore.NewStreamID("invoice", "1"), eventstore.NoStream, placed))
	livetest.Check(t, err)
	livetest.Until(t, pool, "the invoice is a dead letter", "SELECT EXISTS (SELECT FROM daybook.letters l WHERE l::text LIKE '%SharedIDs%')")
	apptest.WantStatus(t, pool, apptest.OrderStatus, "1", "shipped")

	next := apptest.New(t, pool, func(app *daybook.App) { apptest.RegisterShop(app); withNightlyJob("report")(app) })
	apptest.WantError(t, next.Migrate(t.Context()), `projection "order_status"`, `saga "checkout"`, `no aggregate of this program loads ["invoice"]`)
	livetest.Check(t, apptest.New(t, pool, apptest.RegisterShop).Migrate(t.Context()))
}

func TestViewKeepsItsCategoryAfterARestart(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, inline := range []bool{false, true} {
		t.Run(fmt.Sprint("inline ", inline), func(t *testing.T) {
			t.Parallel()
			pool := pgtest.New(t)
			view := apptest.OrderStatus
			view.Inline = inline
			register := func(app *daybook.App) { apptest.RegisterOrders(app); app.Project(view) }
			first := apptest.Start(t, apptest.New(t, pool, register))
			apptest.PlaceOrder(t, first, "1")
			_, err := first.Send(t.Context(), "1", apptest.Pay{})
			livetest.Check(t, err)
			livetest.Check(t, apptest.WaitIdle(t, first))
			first.Close()

			app := apptest.Start(t, apptest.New(t, pool, register))
			placed, err := apptest.Events.Encode(apptest.Placed{})
			livetest.Check(t, err)
			_, err = app.Store().Append(t.Context(), eventstore.To(eventstore.NewStreamID("invoice", "1"), eventstore.NoStream, placed))
			if inline {
				apptest.WantError(t, err, `the categories "order" and "invoice"`)
			} else {
				livetest.Check(t, err)
				livetest.Until(t, pool, "the invoice is a dead letter", "SELECT EXISTS (SELECT FROM daybook.letters l WHERE l::text LIKE '%SharedIDs%')")
			}
			apptest.PlaceOrder(t, app, "2")
			livetest.Until(t, pool, "the next order has a row", "SELECT EXISTS (SELECT FROM readmodels.order_status WHERE key = '2')")
			apptest.WantStatus(t, pool, view, "1", "paid")
		})
	}
}

func TestAuditFindsChangedRows(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	app := apptest.Start(t, apptest.New(t, pool, apptest.RegisterShop))
	apptest.PlaceOrder(t, app, "1")
	livetest.Check(t, apptest.WaitIdle(t, app))
	wantFindingIDs(t, app)

	livetest.Exec(t, pool, "DELETE FROM readmodels."+apptest.OrderStatus.Name+"_v1")
	wantFindingIDs(t, app, "view-differs-from-replay:"+apptest.OrderStatus.Name)
}

func TestRebuildClearsTheFindingOfAView(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	view := apptest.OrderStatus.Name
	for name, correct := range map[string]func(context.Context, *admin.Projections) error{
		"everything": func(ctx context.Context, ops *admin.Projections) error { return ops.Rebuild(ctx, view) },
		"stream": func(ctx context.Context, ops *admin.Projections) error {
			return ops.StartRebuildScope(ctx, view, admin.Scope{Stream: "order-1"})
		},
		"repair": func(ctx context.Context, ops *admin.Projections) error { return ops.Repair(ctx, view, "1") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pool := pgtest.New(t)
			app := apptest.Start(t, apptest.New(t, pool, apptest.RegisterShop))
			apptest.PlaceOrder(t, app, "1")
			livetest.Check(t, apptest.WaitIdle(t, app))
			app.Close()
			livetest.Exec(t, pool, "DELETE FROM readmodels."+view+"_v1")

			const stored = "EXISTS (SELECT FROM daybook.findings f WHERE f::text LIKE '%view-differs-from-replay%')"
			accepting := daybook.New(pool, daybook.Config{Accept: []string{"view-differs-from-replay"}}) // it starts no rebuild of its own
			t.Cleanup(accepting.Close)
			apptest.RegisterShop(accepting)
			apptest.Start(t, accepting)
			livetest.Until(t, pool, "the audit finds the missing row", "SELECT "+stored)
			livetest.Check(t, correct(t.Context(), admin.New(pool, "")))
			livetest.Until(t, pool, "the finding is cleared", "SELECT NOT "+stored)
		})
	}
}

func TestErasureCausesNoAuditFinding(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	app := fx.start(fx.newApp(cardView("cards", 1, false), cardView("inline_cards", 1, true)))
	fx.enrol(app, "ann", "bob")
	ctx, forgotten := fx.longContext(), make(chan error, 1)
	go func() {
		_, err := app.Forget(ctx, "ann", "test", "test")
		forgotten <- err
	}()
	livetest.Eventually(t, "the erasure completes", func() bool {
		done := len(forgotten) > 0
		wantFindingIDs(t, app.App)
		return done
	})
	livetest.Check(t, <-forgotten)
}

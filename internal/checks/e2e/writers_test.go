package e2e_test

import (
	"errors"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestWriterThatLacksARouteIsRefused(t *testing.T) {
	t.Parallel()
	pool, broker := pgtest.New(t), apptest.NewRecorder()
	all := eventstore.Route{Topic: "all"}
	orders := eventstore.Route{Topic: "orders", Categories: []string{"order"}}
	writer := func(routes ...eventstore.Route) func(*daybook.App) {
		return func(app *daybook.App) {
			apptest.RegisterOrders(app)
			for _, route := range routes {
				app.PublishRoute(route, broker)
			}
		}
	}
	start := func(register func(*daybook.App), accept ...string) error {
		_, err := migrateAndOpen(t, pool, daybook.Config{Accept: accept}, register)
		return err
	}
	livetest.Check(t, start(writer(all, orders))) // no relay has run yet

	apptest.WantError(t, start(writer()), `app.Publish("all", broker)`, `"events-not-published:orders"`)
	err := start(writer(all))
	apptest.WantError(t, err, `app.PublishRoute(eventstore.Route{Topic: "orders", Categories: []string{"order"}}, broker)`)
	if !errors.Is(err, daybook.ErrFinding) {
		t.Errorf("the error does not match ErrFinding: %v", err)
	}

	// The route of orders selects no event of this application.
	livetest.Check(t, start(func(app *daybook.App) {
		daybook.Aggregate(app, aggregate.Define("meter", func(n int, _ amountSet) int { return n + 1 }, amountEvents))
		app.PublishRoute(all, broker)
	}))

	// A writer publishes fewer events to the same topic.
	apptest.WantError(t, start(writer(eventstore.Route{Topic: "all", Types: []string{"order.placed"}}, orders)), `"events-not-published:all"`)

	// One release says that it gives a topic up. Later ones need not.
	livetest.Check(t, start(writer(all), "events-not-published:orders"))
	livetest.Check(t, start(writer(all)))
}

func TestInlineViewGetsTheEventsOfEveryWriter(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	view := apptest.StatusView("inline_status")
	view.Inline = true
	script := apptest.New(t, pool, func(app *daybook.App) { apptest.RegisterOrders(app) })
	_, err := script.Open(t.Context())
	livetest.Check(t, err)

	service := apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) { apptest.RegisterOrders(app); app.Project(view) }))
	apptest.PlaceOrder(t, script, "1")
	placed, err := apptest.Events.Encode(apptest.Placed{})
	livetest.Check(t, err)
	_, err = livetest.Store(t, pool, pgstore.Config{}).Append(t.Context(), eventstore.To(eventstore.NewStreamID("order", "2"), eventstore.NoStream, placed))
	livetest.Check(t, err)

	livetest.Check(t, apptest.WaitIdle(t, service))
	apptest.WantStatus(t, pool, view, "1", "placed")
	apptest.WantStatus(t, pool, view, "2", "placed")
}

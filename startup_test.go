package daybook_test

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/saga"
)

func TestMisspelledEventNamesAreReported(t *testing.T) {
	t.Parallel()
	view, broker := apptest.StatusView("typo"), apptest.NewRecorder()
	view.Events, view.Folds = eventstore.NewCatalog(eventstore.TypeOf[apptest.Placed]("order.place")), view.Folds[:1]
	app := apptest.New(t, postgrestest.Empty(t), apptest.RegisterShop)
	app.Project(view)
	app.Sagas(saga.Define(saga.Process[apptest.Order]{
		Name: "typo", Version: 1, Events: view.Events, Start: saga.StartOn(func(saga.Event[apptest.Placed]) apptest.Order { return apptest.Order{} }),
		Steps: []saga.Step[apptest.Order]{{Name: "pay", Send: saga.Send(func(apptest.Order) (string, apptest.Pay) { return "1", apptest.Pay{} }), NothingToUndo: "test"}},
	}))
	app.PublishRoute(eventstore.Route{Topic: "a", Categories: []string{"orders"}}, broker)
	app.PublishRoute(eventstore.Route{Topic: "b", Types: []string{"order.payed"}}, broker)
	apptest.WantError(t, app.Migrate(t.Context()), `projection "typo": Events`, `saga "typo": Events`, `stores it as "order.placed"`,
		`Categories: "orders"`, `Types: "order.payed"`)
}

func TestEventsWithoutAnAggregateAreAllowed(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type Imported struct{}
	pool, view := postgrestest.New(t), apptest.StatusView("mixed")
	view.Events = eventstore.Join(apptest.Events, eventstore.NewCatalog(eventstore.TypeOf[Imported]("file.imported")))
	livetest.Check(t, apptest.New(t, pool, func(app *daybook.App) {
		app.PublishRoute(eventstore.Route{Topic: "files", Categories: []string{"file"}}, apptest.NewRecorder())
	}).Migrate(t.Context()))
	livetest.Check(t, apptest.New(t, pool, func(app *daybook.App) {
		apptest.RegisterOrders(app)
		app.Project(view)
		isFile := func(s eventstore.StreamID, _ eventstore.EventData) bool { return s.Category == "file" }
		app.PublishRoute(eventstore.Route{Topic: "files", Where: isFile}, apptest.NewRecorder())
	}).Migrate(t.Context()))
}

func TestUnregisteredRelayAndInlineViewAreLogged(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool, view := postgrestest.New(t), apptest.StatusView("instant")
	view.Inline = true
	register := func(app *daybook.App) {
		app.Project(view)
		app.Publish("orders", apptest.NewRecorder())
	}
	livetest.Check(t, apptest.WaitIdle(t, apptest.Start(t, apptest.New(t, pool, register))))
	for want, register := range []func(*daybook.App){0: register, 1: func(*daybook.App) {}} {
		app, warnings := apptest.NewLogged(t, pool)
		register(app)
		_, err := app.Open(t.Context())
		livetest.Check(t, err)
		if log := warnings(); strings.Count(log, "App.Publish") != want || strings.Count(log, "subject=instant") != want {
			t.Errorf("want each warning %d times: %s", want, log)
		}
	}
}

func TestRelayPublishesOnlyEnqueuedMessages(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool, broker := postgrestest.New(t), apptest.NewRecorder()
	app := apptest.New(t, pool, apptest.RegisterShop)
	app.Relay(broker)
	apptest.PlaceOrder(t, apptest.Start(t, app), "1")
	livetest.Check(t, pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error {
		return outbox.Enqueue(t.Context(), tx, outbox.Message{Topic: "mail", Key: "1", Type: "mail.invite", Data: []byte("hello")})
	}))
	livetest.Check(t, apptest.WaitIdle(t, app))
	broker.Want(t, map[string]int{"mail": 1})
}

func TestMissingPrivilegesNameTheGrantsCommand(t *testing.T) {
	t.Parallel()
	cfg := postgrestest.New(t).Config()
	cfg.ConnConfig.RuntimeParams["role"] = "pg_monitor" // predefined, and without access to the schema
	app := apptest.New(t, livetest.Connect(t, cfg), apptest.RegisterShop)
	apptest.WantError(t, app.Migrate(t.Context()), "permission denied", "daybook grants")
	apptest.WantError(t, app.Run(t.Context()), "permission denied", "daybook grants")
}

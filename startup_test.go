package daybook_test

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/saga"
)

// newLoggedApp returns an empty App, and a function that closes it and returns its warnings.
func newLoggedApp(t *testing.T, pool *pgxpool.Pool) (*daybook.App, func() string) {
	var log strings.Builder
	app := daybook.New(pool, daybook.Config{Logger: slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))})
	t.Cleanup(app.Close)
	return app, func() string { app.Close(); return log.String() }
}

func TestMisspelledEventNamesAreReported(t *testing.T) {
	t.Parallel()
	view, broker := statusView("typo"), newRecorder()
	view.Events, view.Folds = eventstore.NewCatalog(eventstore.TypeOf[Placed]("order.place")), view.Folds[:1]
	app := newApp(t, postgrestest.Empty(t), registerShop)
	app.Project(view)
	app.Sagas(saga.Define(saga.Process[Order]{
		Name: "typo", Version: 1, Events: view.Events, Start: saga.StartOn(func(saga.Event[Placed]) Order { return Order{} }),
		Steps: []saga.Step[Order]{{Name: "pay", Send: saga.Send(func(Order) (string, Pay) { return "1", Pay{} }), NothingToUndo: "test"}},
	}))
	app.PublishRoute(eventstore.Route{Topic: "a", Categories: []string{"orders"}}, broker)
	app.PublishRoute(eventstore.Route{Topic: "b", Types: []string{"order.payed"}}, broker)
	wantError(t, app.Migrate(t.Context()), `projection "typo": Events`, `saga "typo": Events`, `stores it as "order.placed"`,
		`Categories: "orders"`, `Types: "order.payed"`)
}

func TestEventsWithoutAnAggregateAreAllowed(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type Imported struct{}
	pool, view := postgrestest.New(t), statusView("mixed")
	view.Events = eventstore.Join(Events, eventstore.NewCatalog(eventstore.TypeOf[Imported]("file.imported")))
	livetest.Check(t, newApp(t, pool, func(app *daybook.App) {
		app.PublishRoute(eventstore.Route{Topic: "files", Categories: []string{"file"}}, newRecorder())
	}).Migrate(t.Context()))
	livetest.Check(t, newApp(t, pool, func(app *daybook.App) {
		registerOrders(app)
		app.Project(view)
		isFile := func(s eventstore.StreamID, _ eventstore.EventData) bool { return s.Category == "file" }
		app.PublishRoute(eventstore.Route{Topic: "files", Where: isFile}, newRecorder())
	}).Migrate(t.Context()))
}

func TestUnregisteredRelayAndInlineViewAreLogged(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool, view := postgrestest.New(t), statusView("instant")
	view.Inline = true
	register := func(app *daybook.App) {
		app.Project(view)
		app.Publish("orders", newRecorder())
	}
	livetest.Check(t, waitIdle(t, start(t, newApp(t, pool, register))))
	for want, register := range []func(*daybook.App){0: register, 1: func(*daybook.App) {}} {
		app, warnings := newLoggedApp(t, pool)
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
	pool, broker := postgrestest.New(t), newRecorder()
	app := newApp(t, pool, registerShop)
	app.Relay(broker)
	place(t, start(t, app), "1")
	livetest.Check(t, pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error {
		return outbox.Enqueue(t.Context(), tx, outbox.Message{Topic: "mail", Key: "1", Type: "mail.invite", Data: []byte("hello")})
	}))
	livetest.Check(t, waitIdle(t, app))
	broker.want(t, map[string]int{"mail": 1})
}

func TestMissingPrivilegesNameTheGrantsCommand(t *testing.T) {
	t.Parallel()
	cfg := postgrestest.New(t).Config()
	cfg.ConnConfig.RuntimeParams["role"] = "pg_monitor" // predefined, and without access to the schema
	app := newApp(t, livetest.Connect(t, cfg), registerShop)
	wantError(t, app.Migrate(t.Context()), "permission denied", "daybook grants")
	wantError(t, app.Run(t.Context()), "permission denied", "daybook grants")
}

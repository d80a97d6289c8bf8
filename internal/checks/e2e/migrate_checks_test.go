package e2e_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/schedule"
)

func TestWiringMistakesAreReportedTogether(t *testing.T) {
	t.Parallel()
	pool := pgtest.Empty(t)
	app := daybook.New(pool, daybook.Config{
		MaxConns: 3, Roles: []daybook.Role{"wroker", daybook.Messaging}, Projections: projection.Config{BatchSize: -1},
	})
	orders := daybook.Aggregate(app, apptest.OrderType)
	daybook.Aggregate(app, apptest.OrderType)
	daybook.Command(app, "order.place", orders, apptest.Place.Decide)
	daybook.Command(app, "order.place-again", orders, apptest.Place.Decide)
	daybook.Command(app, "order.pay", aggregate.NewRepository(app.Store(), apptest.OrderType), apptest.Pay.Decide)
	elsewhere, unversioned := apptest.StatusView("elsewhere"), apptest.StatusView("unversioned")
	elsewhere.StoreSchema, unversioned.Version, unversioned.Inline = "other", 0, true
	app.Project(apptest.OrderStatus, apptest.OrderStatus, nil, elsewhere, unversioned, apptest.StatusView("Bad Name"))
	app.Sagas(apptest.Checkout, nil)
	app.Schedule(schedule.Job{Name: "report", Cron: "daily", Missed: schedule.Once})
	app.Publish("orders", (*apptest.Recorder)(nil))
	app.Publish("commands", apptest.NewRecorder())
	app.Publish("audit", apptest.NewRecorder())
	app.Publish("audit", apptest.NewRecorder())
	app.Subscribe(nil, outbox.SubscriptionConfig{Topic: "odrers"})
	app.Inbox(nil, inbox.Config{}, nil)

	_, sendErr := app.Send(t.Context(), "1", apptest.Place{Cents: 1})
	t.Log(sendErr)
	for _, err := range []error{sendErr, app.Migrate(t.Context()), app.Run(t.Context())} {
		apptest.WantError(t, err, "Config.MaxConns: 3", `"wroker"`, "BatchSize: -1", `aggregate "order" is registered twice`,
			"order.place-again", "not from this App", `"order_status" version 1 is registered twice`, "argument 3 is nil",
			`StoreSchema: "other"`, "unversioned", "Bad Name", "Ship", "definition 2 is nil", `"daily"`, "the broker is nil",
			"reserved", "second broker", "two routes", `"odrers"`, "inbox")
		if _, ok := errors.AsType[*saga.DefinitionError](err); !ok {
			t.Error("the error does not wrap a saga.DefinitionError")
		}
	}
	if livetest.QueryValue[bool](t, pool, "SELECT to_regnamespace('daybook') IS NOT NULL") {
		t.Error("Migrate changed the database despite the mistakes")
	}
	apptest.WantError(t, apptest.New(t, nil, apptest.RegisterShop).Run(t.Context()), "the pool is nil")
}

func TestEveryRoleNeedsMigrate(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	empty, storeOnly := pgtest.Empty(t), pgtest.New(t)
	for _, role := range []daybook.Role{daybook.API, daybook.Workers} {
		apptest.WantError(t, apptest.New(t, empty, apptest.RegisterShop, role).Run(t.Context()), "App.Migrate")
		apptest.WantError(t, apptest.New(t, storeOnly, apptest.RegisterShop, role).Run(t.Context()), "App.Migrate", "order_status", "checkout")
	}
	var replicas errgroup.Group
	for range 3 {
		app := apptest.New(t, empty, apptest.RegisterShop)
		replicas.Go(func() error { return app.Migrate(t.Context()) })
	}
	livetest.Check(t, replicas.Wait())
	apptest.PlaceOrder(t, apptest.New(t, empty, apptest.RegisterShop), "1")
}

func TestLateRegistrationPanics(t *testing.T) {
	t.Parallel()
	app := apptest.New(t, pgtest.New(t), apptest.RegisterShop)
	livetest.Check(t, app.Migrate(t.Context()))
	defer func() { apptest.WantError(t, fmt.Errorf("%v", recover()), "register everything before") }()
	app.Project(apptest.StatusView("late"))
}

func TestNewReactorOnOldLogNeedsAStartPosition(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	reactor := saga.NewReactor("charge", apptest.Events, saga.When(func(e saga.Event[apptest.Placed]) (string, apptest.Pay) { return e.Stream.ID, apptest.Pay{} }))
	for oldOrder, chosen := range map[string]saga.Definition{"placed": saga.FromNow(reactor), "paid": saga.FromBeginning(reactor)} {
		pool := pgtest.New(t)
		apptest.PlaceOrder(t, apptest.Start(t, apptest.New(t, pool, apptest.WithSagas(), daybook.API)), "old")
		apptest.WantError(t, apptest.New(t, pool, apptest.WithSagas(reactor, apptest.Checkout)).Migrate(t.Context()), "charge", "checkout", "saga.FromNow", "saga.FromBeginning")

		app := apptest.Start(t, apptest.New(t, pool, apptest.WithSagas(chosen)))
		apptest.PlaceOrder(t, app, "new")
		livetest.Check(t, apptest.WaitIdle(t, app))
		apptest.WantStatus(t, pool, apptest.OrderStatus, "old", oldOrder)
		apptest.WantStatus(t, pool, apptest.OrderStatus, "new", "paid")
		livetest.Check(t, apptest.New(t, pool, apptest.WithSagas(reactor)).Migrate(t.Context())) // the choice is needed only once
	}
}

func TestRefusedMigrateLeavesTheOldVersionRunning(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	old := apptest.Start(t, apptest.New(t, pool, apptest.RegisterShop))
	apptest.PlaceOrder(t, old, "1")
	reshaped := projection.View[string, int]{Name: apptest.OrderStatus.Name, Version: 1, Events: apptest.Events, Folds: []projection.Fold[string, int]{
		projection.On(projection.ByStream, func(n int, _ projection.Event[apptest.Placed]) int { return n + 1 }),
	}}
	migrate := func(d saga.Definition) error {
		return apptest.New(t, pool, func(app *daybook.App) {
			apptest.RegisterOrders(app)
			app.Project(reshaped)
			app.Sagas(d)
		}).Migrate(t.Context())
	}
	apptest.WantError(t, migrate(apptest.CheckoutSaga("checkout", 2)), "order_status")
	apptest.WantError(t, migrate(apptest.CheckoutSaga("renamed", 1)), "order_status", "daybook saga retire checkout")
	apptest.PlaceOrder(t, old, "2")
	livetest.Check(t, apptest.WaitIdle(t, old))
	apptest.WantStatus(t, pool, apptest.OrderStatus, "2", "shipped")
}

func TestEventsWithoutAnAggregateAreAllowed(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type Imported struct{}
	pool, view := pgtest.New(t), apptest.StatusView("mixed")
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

func TestRelayPublishesOnlyEnqueuedMessages(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool, broker := pgtest.New(t), apptest.NewRecorder()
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
	cfg := pgtest.New(t).Config()
	cfg.ConnConfig.RuntimeParams["role"] = "pg_monitor" // predefined, and without access to the schema
	app := apptest.New(t, livetest.Connect(t, cfg), apptest.RegisterShop)
	apptest.WantError(t, app.Migrate(t.Context()), "permission denied", "daybook grants")
	apptest.WantError(t, app.Run(t.Context()), "permission denied", "daybook grants")
}

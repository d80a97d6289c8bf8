package daybook_test

import (
	"errors"
	"fmt"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/schedule"
)

func TestWiringMistakesAreReportedTogether(t *testing.T) {
	t.Parallel()
	pool := postgrestest.Empty(t)
	app := daybook.New(pool, daybook.Config{
		MaxConns: 3, Roles: []daybook.Role{"wroker", daybook.Messaging}, Projections: projection.Config{BatchSize: -1},
		Store: postgres.Config{Routes: []eventstore.Route{{Topic: "unsent"}}},
	})
	orders := daybook.Aggregate(app, OrderType)
	daybook.Aggregate(app, OrderType)
	daybook.Command(app, "order.place", orders, Place.Decide)
	daybook.Command(app, "order.place-again", orders, Place.Decide)
	daybook.Command(app, "order.pay", aggregate.NewRepository(app.Store(), OrderType), Pay.Decide)
	elsewhere, unversioned := statusView("elsewhere"), statusView("unversioned")
	elsewhere.StoreSchema, unversioned.Version, unversioned.Inline = "other", 0, true
	app.Project(OrderStatus, OrderStatus, nil, elsewhere, unversioned, statusView("Bad Name"))
	app.Sagas(Checkout, nil)
	app.Schedule(schedule.Job{Name: "report", Cron: "daily"})
	app.Publish("orders", (*recorder)(nil))
	app.Publish("commands", newRecorder())
	app.Publish("audit", newRecorder())
	app.Publish("audit", newRecorder())
	app.Subscribe(nil, outbox.SubscriptionConfig{Topic: "odrers"})
	app.Inbox(nil, inbox.Config{}, nil)

	_, sendErr := app.Send(t.Context(), "1", Place{1})
	t.Log(sendErr)
	for _, err := range []error{sendErr, app.Migrate(t.Context()), app.Run(t.Context())} {
		wantError(t, err, "Config.MaxConns: 3", `"wroker"`, "BatchSize: -1", `aggregate "order" is registered twice`,
			"order.place-again", "not from this App", `"order_status" version 1 is registered twice`, "argument 3 is nil",
			`StoreSchema: "other"`, "unversioned", "Bad Name", "Ship", "definition 2 is nil", `"daily"`, "the broker is nil",
			"reserved", "second broker", "two routes", `"odrers"`, "inbox", `"unsent"`)
		if _, ok := errors.AsType[*saga.DefinitionError](err); !ok {
			t.Error("the list hides the types of its errors")
		}
	}
	if livetest.QueryValue[bool](t, pool, "SELECT to_regnamespace('daybook') IS NOT NULL") {
		t.Error("Migrate changed the database despite the mistakes")
	}
	wantError(t, newApp(t, nil, registerShop).Run(t.Context()), "the pool is nil")
}

func TestEveryRoleNeedsMigrate(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	empty, storeOnly := postgrestest.Empty(t), postgrestest.New(t)
	for _, role := range []daybook.Role{daybook.API, daybook.Workers} {
		wantError(t, newApp(t, empty, registerShop, role).Run(t.Context()), "App.Migrate")
		wantError(t, newApp(t, storeOnly, registerShop, role).Run(t.Context()), "App.Migrate", "order_status", "checkout")
	}
	var replicas errgroup.Group
	for range 3 {
		app := newApp(t, empty, registerShop)
		replicas.Go(func() error { return app.Migrate(t.Context()) })
	}
	livetest.Check(t, replicas.Wait())
	place(t, newApp(t, empty, registerShop), "1")
}

func TestLateRegistrationPanics(t *testing.T) {
	t.Parallel()
	app := newApp(t, postgrestest.New(t), registerShop)
	livetest.Check(t, app.Migrate(t.Context()))
	defer func() { wantError(t, fmt.Errorf("%v", recover()), "register everything before") }()
	app.Project(statusView("late"))
}

func withSagas(definitions ...saga.Definition) func(*daybook.App) {
	return func(app *daybook.App) {
		registerOrders(app)
		app.Project(OrderStatus)
		app.Sagas(definitions...)
	}
}

func TestNewReactorOnOldLogNeedsAStartPosition(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	reactor := saga.NewReactor("charge", Events, saga.When(func(e saga.Event[Placed]) (string, Pay) { return e.Stream.ID, Pay{} }))
	for oldOrder, chosen := range map[string]saga.Definition{"placed": saga.FromNow(reactor), "paid": saga.FromBeginning(reactor)} {
		pool := postgrestest.New(t)
		place(t, start(t, newApp(t, pool, withSagas(), daybook.API)), "old")
		wantError(t, newApp(t, pool, withSagas(reactor, Checkout)).Migrate(t.Context()), "charge", "checkout", "saga.FromNow", "saga.FromBeginning")

		app := start(t, newApp(t, pool, withSagas(chosen)))
		place(t, app, "new")
		livetest.Check(t, waitIdle(t, app))
		wantStatus(t, pool, OrderStatus, "old", oldOrder)
		wantStatus(t, pool, OrderStatus, "new", "paid")
		livetest.Check(t, newApp(t, pool, withSagas(reactor)).Migrate(t.Context())) // the choice is needed only once
	}
}

func TestRefusedMigrateLeavesTheOldVersionRunning(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := postgrestest.New(t)
	old := start(t, newApp(t, pool, registerShop))
	place(t, old, "1")
	reshaped := projection.View[string, int]{Name: OrderStatus.Name, Version: 1, Events: Events, Folds: []projection.Fold[string, int]{
		projection.On(projection.ByStream, func(n int, _ projection.Event[Placed]) int { return n + 1 }),
	}}
	migrate := func(d saga.Definition) error {
		return newApp(t, pool, func(app *daybook.App) {
			registerOrders(app)
			app.Project(reshaped)
			app.Sagas(d)
		}).Migrate(t.Context())
	}
	wantError(t, migrate(checkoutSaga("checkout", 2)), "order_status")
	wantError(t, migrate(checkoutSaga("renamed", 1)), "order_status", "daybook saga retire checkout")
	place(t, old, "2")
	livetest.Check(t, waitIdle(t, old))
	wantStatus(t, pool, OrderStatus, "2", "shipped")
}

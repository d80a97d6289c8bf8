package daybook_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/checks/catchup"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/development"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/mirrortest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
)

func onPlaced(name string, handle func(context.Context) error) projection.Projection {
	return projection.Projection{Name: name, Version: 1, ForeignTables: true, Events: apptest.Events, Handlers: []projection.Handler{
		projection.Handle(func(ctx context.Context, _ pgx.Tx, _ projection.Event[apptest.Placed]) error { return handle(ctx) }),
	}}
}

func TestProjectionHasSettingsOfItsOwn(t *testing.T) {
	t.Parallel()
	var patient, hasty atomic.Bool
	invoices := onPlaced("invoices", func(ctx context.Context) error {
		deadline, _ := ctx.Deadline()
		patient.Store(time.Until(deadline) > time.Minute)
		return errors.New("the printer is empty")
	})
	others := onPlaced("others", func(ctx context.Context) error {
		deadline, _ := ctx.Deadline()
		hasty.Store(time.Until(deadline) < time.Minute)
		return nil
	})
	pool := pgtest.New(t)
	permanent := func(error) eventstore.FailureKind { return eventstore.Permanent }
	app := daybook.New(pool, daybook.Config{Projections: projection.Config{Classify: permanent, RetryBase: time.Hour, RetryCap: time.Hour}})
	t.Cleanup(app.Close)
	apptest.RegisterOrders(app)
	app.Project(others)
	// region settings
	app.ProjectWith(func(c *projection.Config) {
		c.BatchSize, c.Timeout = 20, 5*time.Minute
	}, invoices)
	// endregion
	token := apptest.PlaceOrder(t, apptest.Start(t, app), "1").Token
	apptest.WantError(t, apptest.WaitIdle(t, app), "invoices", "the printer is empty") // parked at once, by the App's Classify
	livetest.Check(t, projection.NewWaiter(pool, projection.WaiterConfig{}).WaitFor(t.Context(), token, others))
	if !patient.Load() || !hasty.Load() {
		t.Errorf("invoices has the long timeout: %t; the other projection has the default: %t", patient.Load(), hasty.Load())
	}
	livetest.Eventually(t, "Health reports the dead letter", func() bool { return app.Health(t.Context()).State == "degraded" })
}

var (
	placedOrders = apptest.StatusView("placed_orders")
	placedRoute  = eventstore.Route{Topic: "placed", Types: []string{"order.placed"}}
)

func subscribeToPlaced(app *daybook.App, broker interface {
	message.Publisher
	message.Subscriber
}) {
	// region topic
	app.PublishRoute(eventstore.Route{Topic: "placed", Types: []string{"order.placed"}}, broker)
	app.Project(placedOrders)
	app.Subscribe(broker, outbox.SubscriptionConfig{Topic: "placed"}, placedOrders)
	// endregion
}

func newChannel(t *testing.T) *gochannel.GoChannel {
	broker := gochannel.NewGoChannel(gochannel.Config{}, nil)
	t.Cleanup(func() { livetest.Check(t, broker.Close()) })
	return broker
}

// The view of the topic never sees that the order is shipped, although it has a fold for that event.
func TestProjectionHasATopicOfItsOwn(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool, broker, target := pgtest.New(t), newChannel(t), new(mirrortest.Target[string, apptest.Order])
	register := func(app *daybook.App) {
		apptest.RegisterShop(app)
		subscribeToPlaced(app, broker)
		app.Mirror(projection.NewMirror("cache", placedOrders, target.Apply))
	}
	app := apptest.Start(t, apptest.New(t, pool, register))
	apptest.PlaceOrder(t, app, "1")
	want := func() {
		t.Helper()
		livetest.Check(t, apptest.WaitIdle(t, app))
		apptest.WantStatus(t, pool, apptest.OrderStatus, "1", "shipped")
		apptest.WantStatus(t, pool, placedOrders, "1", "placed")
		if rows := target.Rows(""); rows["1"].Status != "placed" {
			t.Errorf("the mirror has %v", rows)
		}
	}
	want()
	livetest.Check(t, admin.New(pool, "").Rebuild(t.Context(), placedOrders.Name))
	want()
	found, err := app.Findings(t.Context())
	if err != nil || slices.ContainsFunc(found, func(f daybook.Finding) bool { return f.Subject == placedOrders.Name }) {
		t.Errorf("got findings %v, %v; want none about the view", found, err)
	}
	report, err := apptest.New(t, pool, register).Rehearse(t.Context())
	livetest.Check(t, err)
	apptest.WantError(t, errors.New(report.String()), "it reads a topic")
}

// A development database rebuilds projections from the log, which has events that the topic lacks.
func TestDevelopmentBuildsAProjectionOnlyFromItsTopic(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool, broker := pgtest.New(t), newChannel(t)
	livetest.Check(t, development.Mark(t.Context(), pool))
	first := apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) {
		apptest.RegisterShop(app)
		app.PublishRoute(placedRoute, broker)
	}))
	apptest.PlaceOrder(t, first, "1")
	livetest.Check(t, apptest.WaitIdle(t, first))
	first.Close()
	second := apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) {
		apptest.RegisterShop(app)
		subscribeToPlaced(app, broker)
	}))
	livetest.Check(t, apptest.WaitIdle(t, second))
	apptest.WantStatus(t, pool, placedOrders, "1", "placed")
}

func TestProjectionOfATopicResumesFromItsCheckpoint(t *testing.T) {
	t.Parallel()
	var calls atomic.Int64
	counter := onPlaced("counter", func(context.Context) error { calls.Add(1); return nil })
	pool, broker := pgtest.New(t), newChannel(t)
	api := apptest.New(t, pool, func(app *daybook.App) {
		apptest.RegisterOrders(app)
		app.PublishRoute(placedRoute, nil)
	}, daybook.API)
	livetest.Check(t, api.Migrate(t.Context()))
	token := apptest.PlaceOrder(t, api, "1").Token

	store := livetest.Store(t, pool, pgstore.Config{})
	subscription := outbox.SubscriptionConfig{Topic: "placed", Group: "reports"}
	topic, err := delivery.NewSubscription(store.Outbox(), broker, delivery.SubscriptionConfig{SubscriptionConfig: subscription})
	livetest.Check(t, err)
	livetest.Check(t, projector.Install(t.Context(), pool, counter))
	runner, err := projector.NewRunner(pool, consumer.UpTo(topic, catchup.End(token)), projection.Config{}, counter)
	livetest.Check(t, err)
	livetest.Check(t, catchup.To(t.Context(), pool, runner.Run, projection.NewWaiter(pool, projection.WaiterConfig{}), token, []projection.Named{counter}))
	apptest.PlaceOrder(t, api, "2")

	app := apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) {
		apptest.RegisterOrders(app)
		app.PublishRoute(placedRoute, broker)
		app.ProjectWith(func(c *projection.Config) { c.BatchSize = 1 }, counter)
		app.Subscribe(broker, subscription, counter)
	}))
	livetest.Check(t, apptest.WaitIdle(t, app))
	if n := calls.Load(); n != 2 {
		t.Errorf("the handler ran %d times for 2 orders", n)
	}
}

func TestSettingsAndTopicsThatCannotApplyAreRefused(t *testing.T) {
	t.Parallel()
	broker := newChannel(t)
	inline, fromLog, tuned := apptest.StatusView("inline"), apptest.StatusView("from_log"), apptest.StatusView("tuned")
	inline.Inline, fromLog.FromLog = true, true
	target := new(mirrortest.Target[string, apptest.Order])
	app := apptest.New(t, pgtest.Empty(t), func(app *daybook.App) {
		subscribeToPlaced(app, broker)
		app.ProjectWith(nil, fromLog)
		app.ProjectWith(func(c *projection.Config) { c.BatchSize = -1 }, tuned, inline)
		app.Subscribe(broker, outbox.SubscriptionConfig{Topic: "plcaed"}, placedOrders, fromLog, apptest.OrderStatus)
		app.Subscribe(broker, outbox.SubscriptionConfig{Topic: "placed"}, nil)
		app.Mirror(projection.NewMirror("cache", placedOrders, target.Apply), projection.NewMirror("cache", tuned, target.Apply))
	})
	apptest.WantError(t, app.Migrate(t.Context()), "the function is nil", "BatchSize: -1", `"inline" version 1 is inline`,
		`does not publish topic "plcaed"`, `already consumes "placed"`, "remove FromLog", `"order_status" version 1 is inline or not registered`,
		"projection 1 is nil", "give each mirror its own name")
}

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
	"github.com/jackc/pgx/v5/pgxpool"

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
	placedOrders = projection.View[string, apptest.Order]{Name: "placed_orders", Version: 1, Events: apptest.Events,
		Folds: []projection.Fold[string, apptest.Order]{projection.On(projection.ByStream, apptest.Fold[apptest.Placed])}}
	placedRoute = eventstore.Route{Topic: "placed", Types: []string{"order.placed"}}
	// firstRoute selects by content, so the log cannot replace its topic.
	firstRoute = eventstore.Route{Topic: "first", Where: func(s eventstore.StreamID, _ eventstore.EventData) bool { return s.ID == "1" }}
)

func subscribeToFirst(app *daybook.App, broker *gochannel.GoChannel, view projection.Definition) {
	apptest.RegisterShop(app)
	app.PublishRoute(firstRoute, broker)
	app.Project(view)
	app.Subscribe(broker, outbox.SubscriptionConfig{Topic: "first"}, view)
}

func wantNoSecondOrder(t *testing.T, pool *pgxpool.Pool) {
	t.Helper()
	var rows int
	livetest.Check(t, pool.QueryRow(t.Context(), "SELECT count(*) FROM readmodels.placed_orders").Scan(&rows))
	if apptest.WantStatus(t, pool, placedOrders, "1", "placed"); rows != 1 {
		t.Errorf("the view has %d rows, but its topic has one order", rows)
	}
}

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

// The view of the topic never sees the second order, although it has a fold for that event.
func TestProjectionHasATopicOfItsOwn(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool, broker, target := pgtest.New(t), newChannel(t), new(mirrortest.Target[string, apptest.Order])
	register := func(app *daybook.App) {
		subscribeToFirst(app, broker, placedOrders)
		app.Mirror(projection.NewMirror("cache", placedOrders, target.Apply))
	}
	app := apptest.Start(t, apptest.New(t, pool, register))
	apptest.PlaceOrder(t, app, "1")
	apptest.PlaceOrder(t, app, "2")
	want := func() {
		t.Helper()
		livetest.Check(t, apptest.WaitIdle(t, app))
		apptest.WantStatus(t, pool, apptest.OrderStatus, "2", "shipped")
		wantNoSecondOrder(t, pool)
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
	rehearsed, err := apptest.New(t, pool, register).Rehearse(t.Context())
	livetest.Check(t, err)
	apptest.WantError(t, errors.New(rehearsed.String()), "it reads a topic")
}

// A development database rebuilds projections from the log, which has events that the topic lacks.
func TestDevelopmentBuildsAProjectionOnlyFromItsTopic(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool, broker := pgtest.New(t), newChannel(t)
	livetest.Check(t, development.Mark(t.Context(), pool))
	first := apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) {
		apptest.RegisterShop(app)
		app.PublishRoute(firstRoute, broker)
	}))
	apptest.PlaceOrder(t, first, "1")
	apptest.PlaceOrder(t, first, "2")
	livetest.Check(t, apptest.WaitIdle(t, first))
	first.Close()
	second := daybook.New(pool, daybook.Config{Accept: []string{"topic-lacks-history:placed_orders"}})
	t.Cleanup(second.Close)
	subscribeToFirst(second, broker, placedOrders)
	livetest.Check(t, apptest.WaitIdle(t, apptest.Start(t, second)))
	wantNoSecondOrder(t, pool)
}

func TestProjectionOfATopicOfTypesGetsEventsThatPrecedeTheRoute(t *testing.T) {
	t.Parallel()
	pool, broker := pgtest.New(t), newChannel(t)
	api := apptest.New(t, pool, func(app *daybook.App) { apptest.RegisterOrders(app) }, daybook.API)
	livetest.Check(t, api.Migrate(t.Context()))
	apptest.PlaceOrder(t, api, "1")
	api.Close()
	app := apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) {
		apptest.RegisterOrders(app)
		subscribeToPlaced(app, broker)
	}))
	apptest.PlaceOrder(t, app, "2")
	want := func() {
		t.Helper()
		livetest.Check(t, apptest.WaitIdle(t, app))
		apptest.WantStatus(t, pool, placedOrders, "1", "placed")
		apptest.WantStatus(t, pool, placedOrders, "2", "placed")
	}
	want()
	livetest.Check(t, admin.New(pool, "").Rebuild(t.Context(), placedOrders.Name))
	want()
}

func TestNewVersionThatCanReadOnlyItsTopicIsRefused(t *testing.T) {
	t.Parallel()
	pool, broker, next := pgtest.New(t), newChannel(t), placedOrders
	next.Version, next.CompatibleWith = 2, 1
	release := func(view projection.Definition) *daybook.App {
		return apptest.New(t, pool, func(app *daybook.App) { subscribeToFirst(app, broker, view) }, daybook.API)
	}
	first := release(placedOrders)
	livetest.Check(t, first.Migrate(t.Context()))
	apptest.PlaceOrder(t, first, "1")
	apptest.WantError(t, release(next).Migrate(t.Context()), "topic-lacks-history:placed_orders", `"order.placed"`, "so that it reads the log")
	livetest.Check(t, release(placedOrders).Migrate(t.Context()))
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
		apptest.RegisterOrders(app)
		subscribeToPlaced(app, broker)
		app.Subscribe(broker, outbox.SubscriptionConfig{Topic: "placed"}, tuned)
		app.ProjectWith(nil, fromLog)
		app.ProjectWith(func(c *projection.Config) { c.BatchSize = -1 }, tuned, inline)
		app.Subscribe(broker, outbox.SubscriptionConfig{Topic: "plcaed"}, placedOrders, fromLog, apptest.OrderStatus)
		app.Subscribe(broker, outbox.SubscriptionConfig{Topic: "placed"}, nil)
		app.Mirror(projection.NewMirror("cache", placedOrders, target.Apply), projection.NewMirror("cache", tuned, target.Apply))
	})
	apptest.WantError(t, app.Migrate(t.Context()), "the function is nil", "BatchSize: -1", `"inline" version 1 is inline`,
		`does not publish topic "plcaed"`, `already consumes "placed"`, "remove FromLog", `"order_status" version 1 is inline or not registered`,
		`reads "order.paid" of category "order", "order.shipped" of category "order", which the route leaves out`, "projection 1 is nil", "give each mirror its own name")
}

package daybook_test

import (
	"strconv"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/projection"
)

func consumeAll(app *daybook.App, broker *gochannel.GoChannel) {
	app.Publish("placed", broker)
	app.Project(placedOrders)
	app.Subscribe(broker, outbox.SubscriptionConfig{Topic: "placed", Silence: time.Hour})
}

// The subscriptions never poll the store, which would also find the events.
func TestSubscriptionGetsTheEventsOfAProcessWithoutItsRoute(t *testing.T) {
	t.Parallel()
	named := func(app *daybook.App, broker *gochannel.GoChannel) {
		app.PublishRoute(eventstore.Route{Topic: "placed", Types: []string{"order.paid", "order.placed"}}, broker)
		app.Project(placedOrders)
		app.Subscribe(broker, outbox.SubscriptionConfig{Topic: "placed", Silence: time.Hour}, placedOrders)
	}
	for name, tt := range map[string]struct {
		old       []eventstore.Route
		subscribe func(*daybook.App, *gochannel.GoChannel)
	}{
		"new topic":            {nil, consumeAll},
		"new topic of types":   {nil, named},
		"route gains a type":   {[]eventstore.Route{{Topic: "placed", Types: []string{"order.paid"}}}, named},
		"route loses a filter": {[]eventstore.Route{{Topic: "placed", Where: firstRoute.Where}}, consumeAll},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pool, broker := pgtest.New(t), newChannel(t)
			old := startWriter(t, pool, tt.old)
			app := apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) {
				apptest.RegisterOrders(app)
				tt.subscribe(app, broker)
			}))
			waiter := projection.NewWaiter(pool, projection.WaiterConfig{})
			rows := 0
			for _, writers := range [][]*daybook.App{{app}, {old}, {old, app}, {app, old}, {app}} {
				var token eventstore.Token
				for _, writer := range writers {
					rows++
					token = apptest.PlaceOrder(t, writer, strconv.Itoa(rows)).Token
				}
				livetest.Check(t, waiter.WaitFor(t.Context(), token, placedOrders))
				livetest.Check(t, apptest.WaitIdle(t, app))
				if got := livetest.QueryValue[int](t, pool, `SELECT count(*) FROM readmodels.placed_orders`); got != rows {
					t.Fatalf("the view has %d of %d orders", got, rows)
				}
			}
		})
	}
}

// startWriter starts an App that only appends, and waits until it has reported itself.
func startWriter(t *testing.T, pool *pgxpool.Pool, routes []eventstore.Route) *daybook.App {
	t.Helper()
	app := apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) {
		apptest.RegisterOrders(app)
		for _, route := range routes {
			app.PublishRoute(route, nil)
		}
	}, daybook.API))
	livetest.Eventually(t, "the process reports", func() bool { return hasLiveProcess(t, pool) })
	return app
}

func hasLiveProcess(t *testing.T, pool *pgxpool.Pool) bool {
	processes, err := report.Read(t.Context(), pool, "")
	livetest.Check(t, err)
	return len(processes) > 0 && processes[0].State == report.Alive
}

// An old process writes no outbox rows for a route that it lacks, and the log cannot replace this topic.
func TestProjectionOfATopicWaitsUntilEveryProcessHasItsRoute(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		running []eventstore.Route
		refused bool
	}{
		"new topic":          {nil, true},
		"route gains a type": {[]eventstore.Route{{Topic: "first", Types: []string{"order.paid"}}}, true},
		"topic was deployed": {[]eventstore.Route{firstRoute}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pool, broker := pgtest.New(t), newChannel(t)
			old := startWriter(t, pool, tt.running)
			migrate := func() error {
				return apptest.New(t, pool, func(app *daybook.App) { subscribeToFirst(app, broker, placedOrders) }).Migrate(t.Context())
			}
			if tt.refused {
				for range 2 { // a refusal must not record the route
					apptest.WantError(t, migrate(), "topic-lacks-history:first", "deploy the route to every process first")
				}
				old.Close()
				livetest.Eventually(t, "the old process stops", func() bool { return !hasLiveProcess(t, pool) })
			}
			livetest.Check(t, migrate())
		})
	}
}

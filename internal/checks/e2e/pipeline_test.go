package e2e_test

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/commands"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/schedule"
)

func TestPipelineOnFewestConnectionsInAnotherSchema(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	broker, async, inline := apptest.NewRecorder(), apptest.StatusView("async"), apptest.StatusView("inline")
	async.StoreSchema, inline.StoreSchema, inline.Inline = "My Shop", "My Shop", true
	app := daybooktest.Start(t, daybook.Config{MaxConns: 6, Schema: "My Shop"}, func(app *daybook.App) {
		apptest.RegisterOrders(app)
		app.Project(async, inline)
		app.Sagas(apptest.Checkout)
		app.Publish("orders", broker)
		app.PublishRoute(eventstore.Route{Topic: "shipments", Types: []string{"order.shipped"}}, broker)
	})
	for i := 1; i <= 5; i++ {
		id := strconv.Itoa(i)
		_, err := app.Enqueue(t.Context(), id, apptest.Place{Cents: 500})
		livetest.Check(t, err)
		app.Settle(t)
		apptest.WantStatus(t, app.Pool, async, id, "shipped")
		apptest.WantStatus(t, app.Pool, inline, id, "shipped")
		broker.Want(t, map[string]int{"orders": 3 * i, "shipments": i})
	}
}

func TestSubscriptionsAndInboxUseTheBroker(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	channel := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
	t.Cleanup(func() { livetest.Check(t, channel.Close()) })
	shop := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		apptest.RegisterShop(app)
		app.Publish("orders", channel)
		app.Subscribe(channel, outbox.SubscriptionConfig{Topic: "orders"})
		app.Subscribe(channel, outbox.SubscriptionConfig{Topic: commands.Topic})
	})
	mailer := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		app.Inbox(channel, inbox.Config{Name: "mail", Topic: "orders"}, func(ctx context.Context, tx pgx.Tx, _ inbox.Message) error {
			_, err := tx.Exec(ctx, "INSERT INTO mails DEFAULT VALUES")
			return err
		})
	})
	livetest.Exec(t, mailer.Pool, "CREATE TABLE mails ()")
	apptest.PlaceOrder(t, shop.App, "1")
	shop.Settle(t)
	apptest.WantStatus(t, shop.Pool, apptest.OrderStatus, "1", "shipped")
	livetest.Until(t, shop.Pool, "both topics have subscribers", "SELECT count(DISTINCT topic) = 2 FROM daybook.subscribers WHERE topic IN ('orders', 'commands')")
	livetest.Until(t, mailer.Pool, "the inbox handles three events", "SELECT count(*) = 3 FROM mails")
}

func TestClockDrivesTimersAndSchedules(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var hours, fired atomic.Int64
	clock := func() time.Time { return time.Date(2030, 1, 1, int(hours.Load()), 30, 0, 0, time.UTC) }
	app := daybooktest.Start(t, daybook.Config{Clock: clock}, func(app *daybook.App) {
		apptest.RegisterOrders(app)
		app.Project(apptest.OrderStatus)
		app.Sagas(saga.After("ship-later", time.Hour, apptest.Events,
			saga.When(func(e saga.Event[apptest.Placed]) (string, apptest.Ship) { return e.Stream.ID, apptest.Ship{} }), saga.Unless()))
		app.Schedule(schedule.Job{Name: "nightly", Cron: "0 2 * * *", Missed: schedule.Once, Run: func(context.Context, schedule.Firing) error {
			fired.Add(1)
			return nil
		}})
	})
	_, err := app.Send(t.Context(), "1", apptest.Place{Cents: 500})
	livetest.Check(t, err)
	app.Settle(t)
	apptest.WantStatus(t, app.Pool, apptest.OrderStatus, "1", "placed")
	livetest.Until(t, app.Pool, "the job is registered", "SELECT count(*) = 1 FROM daybook.schedules")
	hours.Store(2)
	app.Settle(t)
	apptest.WantStatus(t, app.Pool, apptest.OrderStatus, "1", "shipped")
	livetest.Eventually(t, "the job runs", func() bool { return fired.Load() == 1 })

	ctx, cancel := context.WithTimeout(t.Context(), livetest.Timeout) // a real deadline, which is in the past by the fake clock
	defer cancel()
	_, err = app.Send(ctx, "2", apptest.Place{Cents: 500})
	livetest.Check(t, err)
}

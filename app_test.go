package daybook_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/commands"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/projection"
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

func TestCommandsAreValidatedAndKeysCheckTheRequest(t *testing.T) {
	t.Parallel()
	app := apptest.New(t, pgtest.New(t), func(app *daybook.App) { apptest.RegisterOrders(app) })
	ctx, key := t.Context(), bus.WithKey("request-1")
	if _, err := app.Send(ctx, "1", apptest.Place{Cents: -1}, key); !errors.Is(err, bus.ErrInvalidCommand) {
		t.Fatalf("got %v, want ErrInvalidCommand", err)
	}
	for _, repeated := range []bool{false, true} {
		if reply, err := app.Send(ctx, "1", apptest.Place{Cents: 500}, key); err != nil || reply.Version != 1 || reply.Repeated != repeated {
			t.Fatalf("reply %+v, error %v, want version 1 and Repeated %v", reply, err, repeated)
		}
	}
	for id, command := range map[string]apptest.Place{"1": {Cents: 501}, "2": {Cents: 500}} {
		_, err := app.Send(ctx, id, command, key)
		if _, ok := errors.AsType[*eventstore.ReusedKeyError](err); !ok {
			t.Errorf("key reused for %v to %q: got %v, want a ReusedKeyError", command, id, err)
		}
	}
}

func TestHandleChangesSeveralAggregates(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type PayBoth struct{ Other string }
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		orders := apptest.RegisterOrders(app)
		app.Project(apptest.OrderStatus)
		daybook.Handle(app, "order.pay-both", func(ctx context.Context, id string, c PayBoth) (bus.Reply, error) {
			receipt, err := aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) error {
				return errors.Join(orders.In(w, id).Decide(apptest.Pay{}.Decide), orders.In(w, c.Other).Decide(apptest.Pay{}.Decide))
			}, aggregate.Exclusive())
			return bus.Reply{Token: receipt.Token}, err
		})
	})
	_, err := app.Send(t.Context(), "1", PayBoth{"2"})
	livetest.Check(t, err)
	_, err = app.Enqueue(t.Context(), "3", PayBoth{"4"})
	livetest.Check(t, err)
	app.Settle(t)
	for _, id := range []string{"1", "2", "3", "4"} {
		apptest.WantStatus(t, app.Pool, apptest.OrderStatus, id, "paid")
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
		app.Schedule(schedule.Job{Name: "nightly", Cron: "0 2 * * *", Run: func(context.Context, schedule.Firing) error {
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

func TestWaitIdleNamesAFailedHandler(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, onFailure := range []projection.OnFailure{projection.Park, projection.Stop} {
		app := daybooktest.Start(t, daybook.Config{Projections: projection.Config{OnFailure: onFailure, Attempts: 2}}, func(app *daybook.App) {
			apptest.RegisterOrders(app)
			app.Project(projection.Projection{Name: "broken", Version: 1, Events: apptest.Events, Handlers: []projection.Handler{
				projection.Handle(func(context.Context, pgx.Tx, projection.Event[apptest.Placed]) error {
					return errors.New("no such currency")
				}),
			}})
		})
		apptest.PlaceOrder(t, app.App, "1")
		err := apptest.WaitIdle(t, app.App)
		apptest.WantError(t, err, `"broken"`, "order.placed", "no such currency")
		if errors.Is(err, context.DeadlineExceeded) {
			t.Error("WaitIdle waited for work that needs an operator")
		}
	}
}

func TestCommandsOverHTTP(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	app := daybooktest.Start(t, daybook.Config{}, apptest.WithSagas())
	api, err := commandhttp.New(commandhttp.Config{Bus: app.Bus(), Operations: app.Queue()})
	livetest.Check(t, err)
	defer api.Close()
	commandhttp.Command(api, "POST /orders/{id}", commandhttp.Endpoint[apptest.Place]{
		To: func(r *http.Request, _ apptest.Place) string { return r.PathValue("id") },
	})
	for _, c := range []struct {
		id, key, prefer string
		status          int
	}{{"1", "a", "", 204}, {"2", "b", "respond-async", 202}, {"3", "a", "", 422}} {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/orders/"+c.id, strings.NewReader(`{"Cents": 5}`))
		r.Header = http.Header{"Content-Type": {"application/json"}, "Idempotency-Key": {c.key}, "Prefer": {c.prefer}}
		if api.ServeHTTP(w, r); w.Code != c.status {
			t.Errorf("%+v: got status %d: %s", c, w.Code, w.Body)
		}
	}
	app.Settle(t)
	apptest.WantStatus(t, app.Pool, apptest.OrderStatus, "1", "placed")
	apptest.WantStatus(t, app.Pool, apptest.OrderStatus, "2", "placed")
}

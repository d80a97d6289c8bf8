package e2e_test

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
	"github.com/daybook-go/daybook/projection/window"
)

// ordersPerHour counts each order under its own key, always in the first hour of 1970.
var ordersPerHour = window.New(window.Config[int]{
	Name: "orders_per_hour", Version: 1, Events: apptest.Events, Windows: window.Tumbling(time.Hour),
	Folds: []window.Fold[int]{window.On(
		func(e projection.Event[apptest.Placed]) (string, time.Time) { return e.Stream.ID, time.Unix(1, 0) },
		func(n int, _ projection.Event[apptest.Placed]) (int, error) { return n + 1, nil })},
})

// appendControlEvents appends the events that advance and flush ordersPerHour.
func appendControlEvents(t *testing.T, app *daybook.App) eventstore.Token {
	t.Helper()
	_, err := ordersPerHour.Advance(t.Context(), app.Store(), time.Unix(2, 0))
	livetest.Check(t, err)
	token, err := ordersPerHour.Flush(t.Context(), app.Store())
	livetest.Check(t, err)
	return token
}

func wantFinalWindows(t *testing.T, db projection.Querier, want int) {
	t.Helper()
	rows, _, err := ordersPerHour.Find(t.Context(), db, projection.Query{Where: map[string]any{"window_status": window.Final}})
	if err != nil || len(rows) != want {
		t.Fatalf("final windows: %v, error %v, want %d", rows, err, want)
	}
}

func TestControlEventsReachOnlyTheirWindow(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	channel := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
	t.Cleanup(func() { livetest.Check(t, channel.Close()) })
	mustDecode := func(stream eventstore.StreamID, e eventstore.EventData) {
		if _, err := apptest.Events.Decode(eventstore.RecordedEvent{EventData: e, Stream: stream}); err != nil {
			t.Error(err)
		}
	}
	toPublic := func(stream eventstore.StreamID, e eventstore.EventData) (eventstore.EventData, error) {
		mustDecode(stream, e)
		return eventstore.EventData{Type: "order.changed"}, nil
	}
	inline := apptest.StatusView("inline")
	inline.Inline = true
	shop := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		apptest.RegisterShop(app)
		app.Project(ordersPerHour, inline)
		app.Publish("orders", channel)
		app.PublishRoute(eventstore.Route{Topic: "mapped", Map: toPublic}, channel)
		app.Subscribe(channel, outbox.SubscriptionConfig{Topic: "orders"})
	})
	mailer := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		app.Inbox(channel, inbox.Config{Name: "mail", Topic: "orders"}, func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
			mustDecode(m.Stream, m.EventData)
			_, err := tx.Exec(ctx, "INSERT INTO mails DEFAULT VALUES")
			return err
		})
	})
	livetest.Exec(t, mailer.Pool, "CREATE TABLE mails ()")
	apptest.PlaceOrder(t, shop.App, "1")
	appendControlEvents(t, shop.App)
	apptest.PlaceOrder(t, shop.App, "2")
	shop.Settle(t)
	wantFinalWindows(t, shop.Pool, 1)

	// The log now ends with control events, which are not published to any topic.
	token := appendControlEvents(t, shop.App)
	_, err := apptest.OrderStatus.Get(t.Context(), shop.Pool, "2", projection.AtLeast(token), projection.Within(livetest.Timeout))
	livetest.Check(t, err)
	shop.Settle(t)
	wantFinalWindows(t, shop.Pool, 2)
	apptest.WantStatus(t, shop.Pool, inline, "2", "shipped")
	livetest.Until(t, mailer.Pool, "the inbox handles six events", "SELECT count(*) = 6 FROM mails")
}

func TestControlEventsAllowARollbackToCodeWithoutTheWindow(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	withWindow := func(app *daybook.App) {
		apptest.RegisterShop(app)
		app.Project(ordersPerHour)
	}
	t.Run("deploy", func(t *testing.T) {
		app := apptest.Start(t, apptest.New(t, pool, withWindow))
		apptest.PlaceOrder(t, app, "1")
		appendControlEvents(t, app)
		livetest.Check(t, apptest.WaitIdle(t, app))
	})
	t.Run("roll back", func(t *testing.T) {
		livetest.Exec(t, pool, "DELETE FROM daybook.shapes") // makes the start-up check read the whole log
		app := apptest.Start(t, apptest.New(t, pool, apptest.RegisterShop))
		apptest.PlaceOrder(t, app, "2")
		appendControlEvents(t, app)
		livetest.Check(t, apptest.WaitIdle(t, app))
		apptest.WantStatus(t, pool, apptest.OrderStatus, "2", "shipped")
		if report, err := admin.New(pool, "").Verify(t.Context(), apptest.OrderStatus.Name, nil); err != nil || report.Rows != 2 || report.Different != 0 {
			t.Errorf("verify: %+v, error %v", report, err)
		}
		if rows, err := apptest.OrderStatus.Replay(app.Store().ReadAll(t.Context(), eventstore.Position{}, eventstore.Filter{})); err != nil || len(rows) != 2 {
			t.Errorf("replay of the unfiltered log: %v, error %v", rows, err)
		}
	})
	t.Run("deploy again", func(t *testing.T) {
		livetest.Check(t, apptest.WaitIdle(t, apptest.Start(t, apptest.New(t, pool, withWindow))))
		wantFinalWindows(t, pool, 2)
	})
}

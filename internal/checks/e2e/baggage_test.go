package e2e_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"go.opentelemetry.io/otel/baggage"
	metricnoop "go.opentelemetry.io/otel/metric/noop"
	"go.opentelemetry.io/otel/trace"
	tracenoop "go.opentelemetry.io/otel/trace/noop"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/projection/admin"
	"github.com/daybook-go/daybook/telemetry"
)

func TestBaggageReachesEveryHandler(t *testing.T) { testBaggagePropagation(t, newTraces(t).provider) }

func TestBaggagePropagatesWithoutSpans(t *testing.T) {
	testscale.Long(t)
	testBaggagePropagation(t, tracenoop.NewTracerProvider())
}

// testBaggagePropagation sends three orders with different baggage, and checks the baggage that each kind of handler
// and the broker receive.
func testBaggagePropagation(t *testing.T, spans trace.TracerProvider) {
	var mu sync.Mutex
	seen := map[string]string{}
	record := func(ctx context.Context, handler, order string) error {
		mu.Lock()
		defer mu.Unlock()
		seen[handler+" "+order] = baggage.FromContext(ctx).String()
		return nil
	}
	awaitBaggage := func(handlers ...string) {
		t.Helper()
		expected := map[string]string{}
		for _, handler := range handlers {
			expected[handler+" 1"], expected[handler+" 2"], expected[handler+" 3"] = "origin=web%20shop", "origin=till", ""
		}
		livetest.Eventually(t, "every handler has seen its baggage", func() bool {
			mu.Lock()
			defer mu.Unlock()
			return maps.Equal(seen, expected)
		}, func() string { mu.Lock(); defer mu.Unlock(); return fmt.Sprint(seen) })
		mu.Lock()
		defer mu.Unlock()
		clear(seen)
	}
	channel := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
	t.Cleanup(func() { livetest.Check(t, channel.Close()) })
	app := daybooktest.Start(t, daybook.Config{
		Telemetry: telemetry.New(telemetry.Config{TracerProvider: spans, MeterProvider: metricnoop.NewMeterProvider(), Baggage: "origin, tier"}),
		Middleware: []bus.Middleware{func(next bus.Handler) bus.Handler {
			return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
				_ = record(ctx, c.Type, strings.TrimPrefix(c.Target, "order-"))
				return next(ctx, c)
			}
		}},
	}, func(app *daybook.App) {
		apptest.RegisterOrders(app)
		inline := onPlaced("inline", func(ctx context.Context, id string) error { return record(ctx, "inline", id) })
		audit := onPlaced("audit", func(ctx context.Context, id string) error { return record(ctx, "audit", id) })
		inline.Inline, audit.Tables = true, []string{"audit"}
		audit.Setup = func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE audit ()")
			return err
		}
		app.Project(inline, audit)
		app.Sagas(apptest.Checkout)
		app.Publish("orders", channel)
		app.Inbox(channel, inbox.Config{Name: "mail", Topic: "orders"}, func(ctx context.Context, _ pgx.Tx, m inbox.Message) error {
			return record(ctx, "inbox "+m.Type, m.Stream.ID)
		})
	})
	client := newAPIClient(t, app.App)
	commandhttp.Command(client.API, "POST /{id}", commandhttp.Endpoint[apptest.Place]{To: pathID[apptest.Place], Key: commandhttp.KeyOptional})
	client.want(204, "", "POST /1", `{"Cents": 5}`, "Baggage", "secret=x, origin=web%20shop, broken")
	client.want(202, "", "POST /2", `{"Cents": 5}`, "Baggage", "origin=till,tier="+strings.Repeat("x", 300), "Prefer", "respond-async")
	apptest.PlaceOrder(t, app.App, "3")
	awaitBaggage("order.place", "order.pay", "order.ship", "inline", "audit", "inbox order.placed", "inbox order.paid", "inbox order.shipped")

	messages, err := channel.Subscribe(t.Context(), "orders")
	livetest.Check(t, err)
	var sent []string
	for range 9 {
		m := <-messages
		for m.Metadata[outbox.HeaderSubject] == "" { // skip heartbeats, which have no subject
			m.Ack()
			m = <-messages
		}
		m.Ack()
		sent = append(sent, m.Metadata["baggage"])
	}
	if slices.Sort(sent); !slices.Equal(slices.Compact(sent), []string{"", "origin=till", "origin=web%20shop"}) {
		t.Errorf("the broker received the baggage %q", sent)
	}
	livetest.Check(t, admin.New(app.Pool, "").Rebuild(t.Context(), "audit"))
	awaitBaggage("audit")
}

func TestBaggageKeysAreChecked(t *testing.T) {
	pool, err := pgxpool.New(t.Context(), "") // never connects
	livetest.Check(t, err)
	defer pool.Close()
	for _, keys := range []string{"a b", "app.*", "a,b,c,d,e,f,g,h,i"} {
		app := daybook.New(pool, daybook.Config{Telemetry: telemetry.New(telemetry.Config{Baggage: keys})})
		apptest.WantError(t, app.Migrate(t.Context()), "Config.Baggage")
		app.Close()
	}
}

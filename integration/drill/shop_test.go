//go:build unix

package drill

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"go.opentelemetry.io/otel/exporters/prometheus"
	"go.opentelemetry.io/otel/sdk/metric"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/outbox/jetstream"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/telemetry"
)

// shopVariable passes a shop to a child process, as JSON.
const shopVariable = "DAYBOOK_DRILL_SHOP"

func TestMain(m *testing.M) {
	if text := os.Getenv(shopVariable); text != "" {
		var s shop
		if err := errors.Join(json.Unmarshal([]byte(text), &s), s.serve()); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	m.Run()
}

// shop describes one process of the application. All settings of its App that affect timing have their defaults.
type shop struct {
	// Dir holds the keyset, the log, and a file for each active fault.
	Dir                           string
	Database                      string
	RelayURL, InboxURL, EventsURL string // without EventsURL, the consumers read the log
	Roles                         []daybook.Role
	// The versions of the two views and of the saga.
	Invoices, Customers, Checkout int
}

// fault names a bug in the application, or an outage of a service that it calls.
type fault string

const (
	foldV1Fails   fault = "fold1" // version 1 of the view invoices panics at each order
	foldV2Fails   fault = "fold2"
	foldIsSlow    fault = "slow"    // the view customers takes as long as it would on a large log
	inboxExits    fault = "exit"    // the inbox ends its process at each placed order
	carrierIsDown fault = "carrier" // the saga's last step fails
	mailIsRefused fault = "mail"    // the command SendReceipt fails permanently
	quotesPanic   fault = "panic"   // the decision of the command Quote panics, instead of refusing
	poolLeaks     fault = "leak"    // the application holds all connections of its pool
)

func (s shop) has(f fault) bool {
	_, err := os.Stat(filepath.Join(s.Dir, string(f)))
	return err == nil
}

type (
	Registered struct {
		Customer string `privacy:"subject"`
		Email    string `privacy:"personal"`
	}
	Customer    struct{ Email string }
	Register    struct{ Customer string }
	SendReceipt struct{}
	Quote       struct{}
	Checkout    struct{ Order string }
)

func (Customer) Evolve(e Registered) Customer { return Customer{e.Email} }

func (c Register) Decide(Customer) ([]Registered, error) {
	return []Registered{{c.Customer, c.Customer + "@example.com"}}, nil
}

var customerEvents = eventstore.NewCatalog(eventstore.TypeOf[Registered]("customer.registered"))

func (s shop) checkout(version int) saga.Definition {
	bookCarrier := func(context.Context, Checkout, saga.Invocation) (none struct{}, err error) {
		if s.has(carrierIsDown) {
			err = errors.New("the carrier does not answer")
		}
		return none, err
	}
	return saga.Define(saga.Process[Checkout]{
		Name: "checkout", Version: version, Events: apptest.Events,
		Start: saga.StartOn(func(e saga.Event[apptest.Placed]) Checkout { return Checkout{e.Stream.ID} }),
		Steps: []saga.Step[Checkout]{
			{Name: "pay", Do: saga.Send(func(c Checkout) (string, apptest.Pay) { return c.Order, apptest.Pay{} }), Pivot: true},
			{Name: "ship", Do: saga.Call(bookCarrier, nil), Retry: saga.Retry{Forever: true}},
		},
	})
}

func (s shop) invoices() projection.View[string, int64] {
	return projection.View[string, int64]{
		Name: "invoices", Version: s.Invoices, CompatibleWith: s.Invoices - 1, Events: apptest.Events,
		Folds: []projection.Fold[string, int64]{projection.On(projection.ByStream, func(_ int64, e projection.Event[apptest.Placed]) int64 {
			if s.has([]fault{1: foldV1Fails, 2: foldV2Fails}[s.Invoices]) {
				panic("no tax rate")
			}
			return e.Payload.Cents
		})},
	}
}

func (s shop) customers() projection.View[string, Customer] {
	return projection.View[string, Customer]{
		Name: "customers", Version: s.Customers, CompatibleWith: s.Customers - 1, Events: customerEvents,
		Folds: []projection.Fold[string, Customer]{projection.On(projection.ByStream, func(c Customer, e projection.Event[Registered]) Customer {
			if s.has(foldIsSlow) {
				time.Sleep(2 * time.Second) // the fault itself
			}
			return c.Evolve(e.Payload)
		})},
	}
}

// newApp returns the App, and a function that closes it and its brokers.
func (s shop) newApp(pool *pgxpool.Pool, cfg daybook.Config) (_ *daybook.App, closeAll func(), err error) {
	var brokers []outbox.Broker
	connect := func(url string) outbox.Broker {
		b, failure := jetstream.New(url, jetstream.Config{})
		brokers, err = append(brokers, b), errors.Join(err, failure)
		return b
	}
	cfg.Roles, cfg.Privacy.KMS = s.Roles, privacy.LocalKeyset(filepath.Join(s.Dir, "keyset.json"))
	app := daybook.New(pool, cfg)
	daybook.Command(app, "order.quote", apptest.RegisterOrders(app), func(_ Quote, _ apptest.Order) ([]apptest.Event, error) {
		if s.has(quotesPanic) {
			panic("no tax rate")
		}
		return nil, errors.New("the card is declined")
	})
	daybook.Command(app, "customer.register", daybook.Aggregate(app, aggregate.Define("customer", Customer.Evolve, customerEvents)), Register.Decide)
	bus.Handle(app.Bus(), bus.TypeOf[SendReceipt]("receipt.send", bus.WithoutKey()), func(context.Context, SendReceipt) (reply bus.Reply, err error) {
		if s.has(mailIsRefused) {
			err = bus.Permanent(errors.New("the mail server refuses the sender"))
		}
		return reply, err
	})
	app.Project(s.invoices(), s.customers())
	for version := range s.Checkout {
		app.Sagas(s.checkout(version + 1))
	}
	app.Publish("orders", connect(s.RelayURL))
	if s.EventsURL != "" {
		app.Subscribe(connect(s.EventsURL), outbox.SubscriptionConfig{Topic: "orders"})
	}
	app.Inbox(connect(s.InboxURL), inbox.Config{Name: "stock", Topic: "orders"}, func(_ context.Context, _ pgx.Tx, m inbox.Message) error {
		if m.Type == "order.placed" && s.has(inboxExits) {
			os.Exit(70)
		}
		return nil
	})
	return app, func() {
		app.Close()
		for _, b := range brokers {
			_ = b.Close()
		}
	}, err
}

// serve runs the App until SIGTERM. It prints the address of its HTTP server.
func (s shop) serve() error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	log, err := os.OpenFile(filepath.Join(s.Dir, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	os.Stderr = log // the broker's client writes there
	pool, err := pgxpool.New(ctx, s.Database)
	if err != nil {
		return err
	}
	defer pool.Close()
	exporter, err := prometheus.New()
	if err != nil {
		return err
	}
	app, closeAll, err := s.newApp(pool, daybook.Config{
		Logger:    slog.New(slog.NewTextHandler(log, nil)).With("pid", os.Getpid()),
		Telemetry: telemetry.New(telemetry.Config{MeterProvider: metric.NewMeterProvider(metric.WithReader(exporter))}),
	})
	if err != nil {
		return err
	}
	defer closeAll()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	server := &http.Server{Handler: s.routes(app, pool)}
	defer server.Close()
	go server.Serve(listener)
	fmt.Println("listening on", listener.Addr())
	return app.Run(ctx)
}

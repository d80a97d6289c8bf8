package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/examples/checkout/audit"
	"github.com/daybook-go/daybook/examples/checkout/basket"
	"github.com/daybook-go/daybook/examples/checkout/provider"
	"github.com/daybook-go/daybook/examples/checkout/shop"
	"github.com/daybook-go/daybook/examples/checkout/stock"
	"github.com/daybook-go/daybook/examples/shared/database"
)

const (
	// connections is the minimum size of the pool for the payment provider and the progress reports. The App opens its
	// own connections.
	connections = 16
	// gatewayTimeout is how long the provider waits before it answers a silent card with status 504.
	gatewayTimeout = 750 * time.Millisecond
)

// checkout starts the shop and the payment provider, processes the orders and prints the report.
func (p *program) checkout(ctx context.Context, s settings) error {
	orders, err := s.loadOrders(p.stderr)
	if err != nil {
		return err
	}
	url, err := database.Find(ctx, p.stderr)
	if err != nil {
		return err
	}
	pool, err := database.Connect(ctx, url, func(c *pgxpool.Config) { c.MaxConns = max(c.MaxConns, connections) })
	if err != nil {
		return err
	}
	defer pool.Close()

	shopListener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	defer shopListener.Close()
	providerListener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	defer providerListener.Close()

	r := &checkoutRun{program: p, settings: s, pool: pool, orders: orders, outage: &outage{length: s.outageLength, log: p.stderr}}
	role, logger := daybook.Workers, p.logger(s.verbose)
	if s.chaos { // the workers are child processes
		role = daybook.API
		r.chaos = &chaos{program: p, databaseURL: url, providerURL: urlOf(providerListener), settings: s, outage: r.outage}
	}
	svc := newService(pool, role, urlOf(providerListener), s, logger, io.Discard)
	defer svc.close()
	r.app = svc.app
	r.shop = svc.shop
	if err := svc.app.Migrate(ctx); err != nil { // in production, a deployment step
		return err
	}
	if r.store, err = svc.app.Open(ctx); err != nil {
		return err
	}

	secret := uuid.NewString()
	webhooks := http.NewServeMux()
	webhooks.Handle("POST "+shop.WebhookPath, r.shop.Webhooks(secret))
	r.provider, err = provider.Open(ctx, pool, provider.Config{
		Webhook: urlOf(shopListener) + shop.WebhookPath, Secret: secret, Seed: s.seed, GatewayTimeout: gatewayTimeout, Logger: logger,
	})
	if err != nil {
		return err
	}
	// The provider outlives the App: if it stopped first, an interrupt would fail the payments in flight.
	stopWebhooks := serve(shopListener, webhooks)
	stopProvider, runOutage := r.outage.serve(providerListener, r.provider.Handler(), (len(orders)+1)/2)

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	tasks := []daybook.Task{r.provider.Run, runOutage, func(ctx context.Context) error {
		defer stop()
		return r.processOrders(ctx)
	}}
	if s.chaos {
		tasks = append(tasks, r.chaos.run)
	}
	err = svc.app.Run(ctx, tasks...)
	if s.broker && !s.chaos {
		stats := svc.commandStats()
		fmt.Fprintf(p.stderr, "command topic: %s from the broker (including head messages), %d read from the outbox\n",
			pluralize(int(stats.Received), "message"), stats.Filled)
	}
	return errors.Join(err, stopWebhooks(), stopProvider())
}

// checkoutRun holds the state of one run of the program.
type checkoutRun struct {
	*program
	settings
	pool     *pgxpool.Pool
	app      *daybook.App
	store    *postgres.Store
	shop     *shop.Shop
	provider *provider.Provider
	orders   []basket.Order

	number int64  // counts the runs on this database, from 1
	chaos  *chaos // nil without -chaos
	outage *outage
}

func urlOf(l net.Listener) string { return "http://" + l.Addr().String() }

// serve answers requests until stop is called. stop returns the error of a server that failed earlier.
func serve(l net.Listener, h http.Handler) (stop func() error) {
	server := &http.Server{Handler: h, ReadHeaderTimeout: 10 * time.Second}
	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	return func() error {
		_ = server.Close() // the clients have stopped
		if err := <-served; !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	}
}

// processOrders places the orders, waits for their sagas to finish and prints the report.
func (r *checkoutRun) processOrders(ctx context.Context) error {
	if err := r.recordStart(ctx); err != nil {
		return err
	}
	began := time.Now()
	if err := r.receiveStock(ctx); err != nil {
		return err
	}
	var books *audit.Books
	left := make(chan struct{})
	g, running := errgroup.WithContext(ctx)
	g.Go(func() error {
		defer close(left)
		return r.simulatePeople(running)
	})
	g.Go(func() (err error) {
		books, err = r.waitSettled(running, left)
		return err
	})
	if err := g.Wait(); err != nil {
		return err
	}
	took := time.Since(began)
	fmt.Fprintf(r.stderr, "all finished after %s, %.0f orders/s\n", took.Round(time.Millisecond), float64(len(r.orders))/took.Seconds())
	if r.chaos != nil {
		fmt.Fprintf(r.stderr, "%d workers were killed\n", r.chaos.killed.Load())
		fmt.Fprintln(r.stderr, r.outage)
	}
	return r.report(ctx, books)
}

// Begun is the event that records the start of a run.
type Begun struct {
	Orders int
	Seed   int64
}

var runType = aggregate.Define("checkout_run", func(n int, _ Begun) int { return n + 1 },
	eventstore.NewCatalog(eventstore.TypeOf[Begun]("checkout.run-begun")))

// recordStart appends a Begun event. Its version is the number of this run, which makes the order IDs unique.
func (r *checkoutRun) recordStart(ctx context.Context) error {
	result, err := aggregate.NewRepository(r.app.Store(), runType).Handle(ctx, "all", func(int) ([]Begun, error) {
		return []Begun{{Orders: len(r.orders), Seed: r.seed}}, nil
	})
	r.number = int64(result.Version)
	return err
}

// receiveStock adds the stock that the orders need.
func (r *checkoutRun) receiveStock(ctx context.Context) error {
	for sku, quantity := range basket.Stock(r.orders) {
		if _, err := r.shop.Items.Handle(ctx, sku, stock.Receive{Quantity: quantity}.Decide); err != nil {
			return err
		}
	}
	return nil
}

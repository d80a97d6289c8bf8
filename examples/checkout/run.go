package main

import (
	"context"
	"errors"
	"fmt"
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
	"github.com/daybook-go/daybook/examples/checkout/basket"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/provider"
	"github.com/daybook-go/daybook/examples/checkout/shop"
	"github.com/daybook-go/daybook/examples/checkout/stock"
	"github.com/daybook-go/daybook/examples/internal/database"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
)

const (
	// writers is how many customers order at the same time.
	writers = 8
	// connections are for the payment provider and the progress reports. The App has its own.
	connections = 16
	// gatewayTimeout is when the provider reports that a silent card got no answer.
	gatewayTimeout = 750 * time.Millisecond
)

// checkout is a run of the program.
func (p *program) checkout(ctx context.Context, s settings) error {
	places, err := s.places()
	if err != nil {
		return err
	}
	url, release, err := pgserver.ForRun(ctx, p.notes)
	if err != nil {
		return err
	}
	defer release()
	pool, err := database.Connect(ctx, url, func(c *pgxpool.Config) { c.MaxConns = max(c.MaxConns, connections) })
	if err != nil {
		return err
	}
	defer pool.Close()

	shopPort, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	defer shopPort.Close()
	providerPort, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	defer providerPort.Close()

	r := &running{program: p, settings: s, pool: pool, places: places}
	role, logger := daybook.Workers, p.logger(s.verbose)
	if s.chaos { // the workers are child processes
		role = daybook.API
		r.chaos = &chaos{program: p, databaseURL: url, providerURL: urlOf(providerPort), seed: s.seed, verbose: s.verbose, broker: s.broker}
	}
	svc := newService(pool, role, urlOf(providerPort), s.broker, logger)
	defer svc.close()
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
		Webhook: urlOf(shopPort) + shop.WebhookPath, Secret: secret, Seed: s.seed, GatewayTimeout: gatewayTimeout, Logger: logger,
	})
	if err != nil {
		return err
	}
	// The provider outlives the App: if it stopped first, an interrupt would fail the payments in flight.
	stopProvider, stopWebhooks := serve(providerPort, r.provider.Handler()), serve(shopPort, webhooks)

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	tasks := []daybook.Task{r.provider.Run, func(ctx context.Context) error {
		defer stop()
		return r.orders(ctx)
	}}
	if s.chaos {
		tasks = append(tasks, r.chaos.run)
	}
	err = svc.app.Run(ctx, tasks...)
	if s.broker && !s.chaos {
		stats := svc.commandStats()
		fmt.Fprintf(p.notes, "of the topic of commands %s came through the broker, heads included, and %d had to be read\n",
			count(int(stats.Received), "message"), stats.Filled)
	}
	return errors.Join(err, stopWebhooks(), stopProvider())
}

// running is what a run has in its hands.
type running struct {
	*program
	settings
	pool     *pgxpool.Pool
	store    *postgres.Store
	shop     *shop.Shop
	provider *provider.Provider
	places   []order.Place

	number int64  // of this run
	chaos  *chaos // nil without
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

// orders places them, waits for their ends, and says what they were.
func (r *running) orders(ctx context.Context) error {
	if err := r.begin(ctx); err != nil {
		return err
	}
	began := time.Now()
	if err := r.fill(ctx); err != nil {
		return err
	}
	if err := r.place(ctx); err != nil {
		return err
	}
	placed := time.Now()
	books, err := r.settled(ctx)
	if err != nil {
		return err
	}
	took := time.Since(began)
	fmt.Fprintf(r.notes, "placed in %s, all ended after %s, %.0f orders/s\n",
		placed.Sub(began).Round(time.Millisecond), took.Round(time.Millisecond), float64(len(r.places))/took.Seconds())
	if r.chaos != nil {
		fmt.Fprintf(r.notes, "%d workers were killed meanwhile\n", r.chaos.kills())
	}
	return r.report(ctx, books)
}

// Begun is a run of the program, of which the store keeps account too.
type Begun struct {
	Orders int
	Seed   int64
}

var runs = aggregate.Define("checkout_run", func(n int, _ Begun) int { return n + 1 },
	eventstore.NewCatalog(eventstore.TypeOf[Begun]("checkout.run-begun")))

// begin numbers this run, so that its orders have numbers of their own.
func (r *running) begin(ctx context.Context) error {
	result, err := aggregate.NewRepository(r.store, runs).Handle(ctx, "all", func(int) ([]Begun, error) {
		return []Begun{{Orders: len(r.places), Seed: r.seed}}, nil
	})
	r.number = int64(result.Version)
	return err
}

// fill lets the warehouse receive what the orders need.
func (r *running) fill(ctx context.Context) error {
	for sku, quantity := range basket.Needs(r.places) {
		if _, err := r.shop.Items.Handle(ctx, sku, stock.Receive{Quantity: quantity}.Decide); err != nil {
			return err
		}
	}
	return nil
}

// place places all orders.
func (r *running) place(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(writers)
	for i, p := range r.places {
		if ctx.Err() != nil {
			break
		}
		g.Go(func() error {
			_, err := r.shop.Orders.Handle(ctx, basket.ID(r.number, i), p.Decide)
			return err
		})
	}
	return g.Wait()
}

// Demo runs the checkout example with live traffic and serves the console and Prometheus metrics. Order 812 gets stuck
// until it is retried, and the invoice of order 807 is a dead letter until it is redriven.
//
//	make demo
//
// Each start drops and recreates the schema daybook_demo. To watch a worker fail, run it separately and kill it:
//
//	make demo ARGS="-roles api,sagas,messaging"
//	make demo ARGS="-roles projections -join daybook_demo"
package main

import (
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5/pgxpool"
	"go.opentelemetry.io/otel/exporters/prometheus"
	"go.opentelemetry.io/otel/sdk/metric"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/examples/shared/database"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/telemetry"
)

var (
	port   = flag.Uint("port", 8420, "port on 127.0.0.1; a free one is used if it is 0 or busy")
	orders = flag.Uint("orders", 5000, "number of live orders, about one per second")
	roles  = flag.String("roles", "api,workers", "roles of this process: api, workers, projections, sagas, messaging")
	join   = flag.String("join", "", "run workers on the `schema` of another demo, without resetting it or placing orders")
	lease  = flag.Duration("lease", 10*time.Second, "time after which an unresponsive worker is replaced")
)

func main() {
	if flag.Parse(); flag.NArg() > 0 {
		fmt.Fprintf(os.Stderr, "demo: unexpected argument %q: see -help\n", flag.Arg(0))
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil && ctx.Err() == nil {
		fmt.Fprintln(os.Stderr, "demo:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	listener, err := listen(*port)
	if err != nil {
		return err
	}
	defer listener.Close()
	url, err := database.Find(ctx, os.Stderr)
	if err != nil {
		return err
	}
	pool, err := database.Connect(ctx, url, nil)
	if err != nil {
		return err
	}
	defer pool.Close()
	schema := *join
	if schema == "" {
		conn, err := pool.Acquire(ctx)
		if err != nil {
			return err
		}
		defer conn.Release()
		if schema, err = resetSchema(ctx, conn); err != nil {
			return err
		}
	}
	return runApp(ctx, pool, schema, listener)
}

func runApp(ctx context.Context, pool *pgxpool.Pool, schema string, listener net.Listener) error {
	exporter, err := prometheus.New()
	if err != nil {
		return err
	}
	config := daybook.Config{
		Schema: schema, Lease: *lease,
		Telemetry:   telemetry.New(telemetry.Config{MeterProvider: metric.NewMeterProvider(metric.WithReader(exporter))}),
		Logger:      slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError})),
		Projections: projection.Config{Classify: classify},
	}
	for role := range strings.SplitSeq(*roles, ",") {
		config.Roles = append(config.Roles, daybook.Role(strings.TrimSpace(role)))
	}
	app := daybook.New(pool, config)
	registerShop(app, pool, schema)
	app.Project(orderView(schema), salesView(schema), invoices(schema))
	broker := gochannel.NewGoChannel(gochannel.Config{}, nil)
	defer broker.Close()
	app.Publish("shop-events", broker)
	if *join == "" {
		if err := app.Migrate(ctx); err != nil {
			return err
		}
		if err := postgres.IndexCorrelations(ctx, pool, schema); err != nil {
			return err
		}
	}
	// The console opens only at the printed address, which has this token. A real service checks its own login instead.
	token := rand.Text()
	user := console.User{Name: "demo", Role: console.Operator, Payloads: true}
	ui, err := console.New(app, console.Config{Authorize: console.Loopback(user, token)})
	if err != nil {
		return err
	}
	defer ui.Close()

	return app.Run(ctx, serve(listener, routes(ui)), func(ctx context.Context) error {
		fmt.Printf("\nConsole  http://%[1]s/ops/%[2]s/\nMetrics  http://%[1]s/metrics\nSchema   %[3]s\n\n", listener.Addr(), token, schema)
		if *join != "" {
			return nil
		}
		fmt.Printf("Order %s gets stuck: find it and retry it. Then redrive the dead letter. Ctrl-C stops the demo.\n", stuckOrder)
		return traffic{app, pool, orderView(schema)}.run(ctx, *orders)
	})
}

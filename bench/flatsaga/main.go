// Command flatsaga runs orders through a saga without children. It uses only the public API, so that it also builds with
// an earlier commit. Each order of its parent is a number of sagas, and the answer is the seconds that they took.
package main

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/bench/child"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
)

const callers = 32

type (
	order    struct{ ID, Receipt string }
	place    struct{}
	placed   struct{}
	reserve  struct{}
	reserved struct{}
)

var (
	orderEvents = eventstore.NewCatalog(eventstore.TypeOf[placed]("order.placed"))
	stockEvents = eventstore.NewCatalog(eventstore.TypeOf[reserved]("stock.reserved"))
)

func (order) skus() []string { return []string{"cup", "pot", "tea"} }

func (o order) reserve(sku string) (string, reserve) { return o.ID + sku, reserve{} }

func (o order) charged(receipt string) order {
	o.Receipt = receipt
	return o
}

func charge(_ context.Context, _ order, in saga.Invocation) (string, error) { return in.Key, nil }

func register(app *daybook.App) {
	orders := daybook.Aggregate(app, aggregate.Define("order", func(n int, _ placed) int { return n + 1 }, orderEvents))
	stock := daybook.Aggregate(app, aggregate.Define("stock", func(n int, _ reserved) int { return n + 1 }, stockEvents))
	daybook.Command(app, "order.place", orders, func(place, int) ([]placed, error) { return []placed{{}}, nil })
	daybook.Command(app, "stock.reserve", stock, func(reserve, int) ([]reserved, error) { return []reserved{{}}, nil })
	app.Sagas(saga.Define(saga.Process[order]{
		Name: "order", Version: 1, Events: eventstore.Join(orderEvents, stockEvents),
		Start: saga.StartOn(func(e saga.Event[placed]) order { return order{ID: e.Stream.ID} }),
		Steps: []saga.Step[order]{
			{
				Name: "reserve", Each: order.skus, Do: saga.SendEach(order.reserve), Undo: saga.SendEach(order.reserve), Deadline: time.Hour,
				Succeeded: []saga.Answer[order]{saga.On(func(o order, _ saga.Event[reserved]) order { return o })},
			},
			{Name: "charge", Do: saga.Call(charge, order.charged), Pivot: true},
		},
	}))
}

// run places the orders from first up to end, and waits until their sagas have ended.
func run(ctx context.Context, app *daybook.App, first, end int) error {
	var sending errgroup.Group
	sending.SetLimit(callers)
	for n := first; n < end; n++ {
		sending.Go(func() error {
			_, err := app.Send(ctx, fmt.Sprintf("%08d", n), place{})
			return err
		})
	}
	if err := sending.Wait(); err != nil {
		return err
	}
	return app.WaitIdle(ctx)
}

func serve(ctx context.Context) error {
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer pool.Close()
	app := daybook.New(pool, daybook.Config{Schema: os.Getenv("SCHEMA"), Logger: slog.New(slog.DiscardHandler)})
	register(app)
	if err := app.Migrate(ctx); err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return app.Run(ctx) })
	group.Go(func() error {
		defer stop()
		done := 0
		return child.Serve(func(orders int) (float64, error) {
			start := time.Now()
			err := run(ctx, app, done, done+orders)
			done += orders
			return time.Since(start).Seconds(), err
		})
	})
	return group.Wait()
}

func main() {
	if err := serve(context.Background()); err != nil {
		log.Fatal(err)
	}
}

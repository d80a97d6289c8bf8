// Package waiters runs callers that wait for the ends of sagas, and the other process in which those sagas run.
package waiters

import (
	"context"
	"errors"
	"fmt"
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

// These environment variables tell the worker where its database is.
const (
	ServerVar   = "WAITERS_SERVER"
	DatabaseVar = "WAITERS_DATABASE"
)

type (
	advanced struct{ Step string }
	placed   struct{}
	place    struct{}
	ship     struct{}
	order    struct{ ID string }
)

var orderType = aggregate.Define("order", func(events int, _ any) int { return events + 1 },
	eventstore.NewCatalog(eventstore.TypeOf[placed]("order.placed"), eventstore.TypeOf[advanced]("order.advanced")))

// Register adds a saga with a function step and a local step.
func Register(app *daybook.App) {
	orders := daybook.Aggregate(app, orderType)
	daybook.Command(app, "order.place", orders, func(place, int) ([]any, error) { return []any{placed{}}, nil })
	daybook.Command(app, "order.ship", orders, func(ship, int) ([]any, error) { return []any{advanced{"ship"}}, nil })
	charge := func(context.Context, order, saga.Invocation) (none struct{}, _ error) { return none, nil }
	app.Sagas(saga.FromBeginning(saga.Define(saga.Process[order]{
		Name: "checkout", Version: 1, Events: orderType.Catalog(),
		Start: saga.StartOn(func(e saga.Event[placed]) order { return order{e.Stream.ID} }),
		Steps: []saga.Step[order]{
			{Name: "charge", Do: saga.Call(charge, nil), Pivot: true},
			{Name: "ship", Do: saga.Send(func(o order) (string, ship) { return o.ID, ship{} })},
		},
	})))
}

// Load is a number of orders, which the worker places at a steady rate.
type Load struct {
	Round, Orders int
	Every         time.Duration
}

func (l Load) id(n int) string { return fmt.Sprint(l.Round, "-", n) }

// Worker is a process that has called [Serve].
type Worker = child.Process[Load, struct{}]

// Serve runs a default App on a migrated database, and places the orders that the parent asks for.
func Serve(ctx context.Context) error {
	cfg, err := pgxpool.ParseConfig(os.Getenv(ServerVar))
	if err != nil {
		return err
	}
	cfg.ConnConfig.Database = os.Getenv(DatabaseVar)
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return err
	}
	defer pool.Close()
	app := daybook.New(pool, daybook.Config{})
	Register(app)
	return app.Run(ctx, func(ctx context.Context) error {
		return child.Serve(func(l Load) (struct{}, error) { return struct{}{}, l.place(ctx, app) })
	})
}

func (l Load) place(ctx context.Context, app *daybook.App) error {
	var sends errgroup.Group
	tick := time.NewTicker(l.Every)
	defer tick.Stop()
	for n := range l.Orders {
		<-tick.C
		sends.Go(func() error {
			_, err := app.Send(ctx, l.id(n), place{})
			return err
		})
	}
	return sends.Wait()
}

// Delays lets callers wait in app for one instance each, while the worker places the orders of the first of them. It
// returns the time from each end to the return of its caller. The other callers wait until then, for orders that never come.
func Delays(ctx context.Context, app *daybook.App, worker *Worker, l Load, callers int) ([]time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var served, unserved errgroup.Group
	delays := make([]time.Duration, l.Orders)
	for n := range l.Orders {
		served.Go(func() error {
			end, err := daybook.AwaitSaga[order](ctx, app, "checkout", l.id(n))
			delays[n] = time.Since(end.EndedAt)
			if err == nil && (end.Status != saga.Completed || end.State.ID != l.id(n)) {
				return fmt.Errorf("the waiter of order %s got %+v", l.id(n), end.Progress)
			}
			return err
		})
	}
	for n := l.Orders; n < callers; n++ {
		unserved.Go(func() error {
			if _, err := daybook.AwaitSaga[order](ctx, app, "checkout", l.id(n)); !errors.Is(err, context.Canceled) {
				return fmt.Errorf("the waiter of order %s, which was never placed, returned the error %v", l.id(n), err)
			}
			return nil
		})
	}
	time.Sleep(time.Second) // leaves out the first read, which serves all callers at once
	_, err := worker.Ask(l)
	err = errors.Join(err, served.Wait())
	cancel()
	return delays, errors.Join(err, unserved.Wait())
}

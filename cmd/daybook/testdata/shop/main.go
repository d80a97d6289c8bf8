// Shop is the program that TestTenEdits changes. Each run places an order, and prints what the database then holds.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/snapshot"
)

type (
	Placed struct {
		Ref   string
		Cents int64
	}
	Paid     struct{}
	Approved struct{}
	Mailed   struct{}
	Tipped   struct{ Tip int64 }

	Place struct{ Ref string }
	Pay   struct{}
	Mail  struct{}
)

var events = eventstore.NewCatalog(
	eventstore.TypeOf[Placed]("order.placed"),
	eventstore.TypeOf[Paid]("order.paid"),
	eventstore.TypeOf[Approved]("order.approved"),
	eventstore.TypeOf[Mailed]("order.mailed"),
)

func place(c Place, _ int) ([]any, error) { return []any{Placed{Ref: c.Ref, Cents: 100}}, nil }

type Total struct {
	Sum int64
}

var totals = projection.View[string, Total]{Name: "total", Version: 1, Events: events, Folds: []projection.Fold[string, Total]{
	projection.On(projection.ByStream, func(t Total, e projection.Event[Placed]) Total {
		t.Sum += e.Payload.Cents
		return t
	}),
}}

type Checkout struct{ Order string }

// Each checkout keeps waiting for its approval.
var checkout = saga.Define(saga.Process[Checkout]{
	Name: "checkout", Version: 1, Events: events,
	Start: saga.StartOn(func(e saga.Event[Placed]) Checkout { return Checkout{e.Stream.ID} }),
	Steps: []saga.Step[Checkout]{
		{Name: "pay", Do: saga.Send(func(s Checkout) (string, Pay) { return s.Order, Pay{} }), NothingToUndo: "test"},
		{Name: "review", Do: saga.Wait[Checkout](), Earlier: saga.CountEarlier, Deadline: time.Hour, NothingToUndo: "only waits", Succeeded: []saga.Answer[Checkout]{
			saga.OnKey(saga.KeyOf(func(e saga.Event[Approved]) string { return e.Stream.ID }), func(s Checkout, _ saga.Event[Approved]) Checkout { return s }),
		}},
	},
})

func main() {
	if err := run(context.Background(), os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, id string) error {
	pool, err := pgxpool.New(ctx, os.Getenv("DAYBOOK_DATABASE_URL"))
	if err != nil {
		return err
	}
	defer pool.Close()
	app := daybook.New(pool, daybook.Config{MaxConns: 6})
	orders := daybook.Aggregate(app, aggregate.Define("order", func(n int, _ any) int { return n + 1 }, events), app.Snapshots(snapshot.Every(1)))
	daybook.Command(app, "order.place", orders, place)
	daybook.Command(app, "order.pay", orders, func(Pay, int) ([]any, error) { return []any{Paid{}}, nil })
	daybook.Command(app, "order.mail", orders, func(Mail, int) ([]any, error) { return []any{Mailed{}}, nil })
	app.Project(totals)
	app.EventTable("events", 1)
	app.Sagas(checkout)
	if err := app.Migrate(ctx); err != nil {
		return err
	}
	return app.Run(ctx, func(ctx context.Context) error {
		if _, err := app.Send(ctx, id, Place{Ref: id}); err != nil {
			return err
		}
		if err := app.WaitIdle(ctx); err != nil {
			return err
		}
		var state string
		err := pool.QueryRow(ctx, `
SELECT format('totals %s; mails %s', (SELECT string_agg((to_jsonb(t) - 'key')::text, ' ' ORDER BY key) FROM readmodels.total t),
              (SELECT count(*) FROM readmodels.events WHERE type = 'order.mailed'))`).Scan(&state)
		fmt.Println(state)
		return err
	})
}

package daybook_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/projection"
)

// newRelease returns an App whose view adds a fee to orders below 10 euros.
func newRelease(pool *pgxpool.Pool, fee int64) *daybook.App {
	app := daybook.New(pool, daybook.Config{Strict: true})
	daybook.Command(app, "order.place", daybook.Aggregate(app, OrderType), Place.Decide)
	app.Project(projection.View[string, int64]{
		Name: "totals", Version: 1, Events: OrderEvents,
		Folds: []projection.Fold[string, int64]{
			projection.On(projection.ByStream, func(_ int64, e projection.Event[Placed]) int64 {
				if e.Payload.Cents < 1000 {
					return e.Payload.Cents + fee
				}
				return e.Payload.Cents
			}),
		},
	})
	return app
}

func rehearse(ctx context.Context, app *daybook.App) error {
	report, err := app.Rehearse(ctx)
	fmt.Print(report)
	return errors.Join(err, report.Err())
}

// A rehearsal finds the rows that a changed fold would change, before the code is deployed. OrderType is an aggregate
// whose command Place appends the event Placed.
func ExampleApp_Rehearse() {
	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	deployed := newRelease(pool, 0)
	if err := deployed.Migrate(ctx); err != nil {
		log.Fatal(err)
	}
	err := deployed.Run(ctx, func(ctx context.Context) error {
		for id, cents := range map[string]int64{"1": 500, "2": 2500, "3": 900} {
			if _, err := deployed.Send(ctx, id, Place{Cents: cents}); err != nil {
				return err
			}
		}
		return deployed.WaitIdle(ctx)
	})
	if err != nil {
		log.Fatal(err)
	}

	next := newRelease(pool, 99)
	defer next.Close()
	fmt.Println(rehearse(ctx, next))
	// Output:
	// start            the checks pass
	// view totals v1   2 of 3 rows change (value): 1, 3
	//                  raise Version, or add "rows-change:totals" to Config.Accept
	// aggregate order  3 streams load
	//                  not compared: the state of 3 streams without a snapshot
	// other            not compared: decisions, command handlers, saga steps and calls, jobs, inboxes, published messages and Setup
	// daybook: the rehearsal found problems: rows-change:totals
}

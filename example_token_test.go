package daybook_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/projection"
)

// Sales is a row of the view SalesTotals.
type Sales struct{ Orders, Cents int64 }

// SalesTotals folds all Placed events into one row with the key "all".
var SalesTotals = projection.View[string, Sales]{
	Name: "sales_totals", Version: 1, Events: OrderEvents,
	Folds: []projection.Fold[string, Sales]{
		projection.On(
			func(projection.Event[Placed]) string { return "all" },
			func(s Sales, e projection.Event[Placed]) Sales {
				return Sales{Orders: s.Orders + 1, Cents: s.Cents + e.Payload.Cents}
			}),
	},
}

// A view is updated in the background. To read your own write, pass the command's consistency token to the read.
// OrderType is an aggregate whose command Place appends the event Placed.
func ExampleApp_Project() {
	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	app := daybook.New(pool, daybook.Config{Strict: true})
	daybook.Command(app, "order.place", daybook.Aggregate(app, OrderType), Place.Decide)
	app.Project(SalesTotals)
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}

	err := app.Run(ctx, func(ctx context.Context) error {
		for _, id := range []string{"1", "2"} {
			reply, err := app.Send(ctx, id, Place{Cents: 500})
			if err != nil {
				return err
			}
			// Without AtLeast, Get would return at once, and might not include this order.
			sales, err := SalesTotals.Get(ctx, pool, "all", projection.AtLeast(reply.Token), projection.Within(time.Minute))
			if err != nil {
				return err
			}
			fmt.Printf("%+v\n", sales)
		}
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output:
	// {Orders:1 Cents:500}
	// {Orders:2 Cents:1000}
}

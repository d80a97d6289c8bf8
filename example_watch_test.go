package daybook_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/projection"
)

// Watch yields a row now and after each change. Package viewhttp sends the same rows to a browser.
func ExampleApp_Project_watch() {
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
		for sales, err := range SalesTotals.Watch(ctx, pool, "all") {
			if err != nil && !errors.Is(err, projection.ErrNotFound) { // a missing row is the zero Sales
				return err
			}
			fmt.Printf("%+v\n", sales)
			if sales.Orders == 2 {
				break
			}
			if _, err := app.Send(ctx, fmt.Sprint(sales.Orders+1), Place{Cents: 500}); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output:
	// {Orders:0 Cents:0}
	// {Orders:1 Cents:500}
	// {Orders:2 Cents:1000}
}

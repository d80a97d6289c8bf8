package daybook_test

import (
	"context"
	"fmt"
	"log"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
)

// Import turns the rows of an old table into streams. A command has reached order 2 first, so its older row is left out.
// OrderType is an aggregate whose command Place appends the event Placed.
func ExampleApp_Import() {
	rows := []struct {
		ID    string
		Cents int64
	}{{"1", 500}, {"2", 20}, {"3", 75}}

	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	app := daybook.New(pool, daybook.Config{})
	defer app.Close()
	daybook.Command(app, "order.place", daybook.Aggregate(app, OrderType), Place.Decide)
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}
	if _, err := app.Send(ctx, "2", Place{Cents: 25}); err != nil {
		log.Fatal(err)
	}

	// region import
	history := func(yield func(eventstore.Event[any], error) bool) {
		for _, row := range rows {
			e := eventstore.Event[any]{Stream: OrderType.Stream(row.ID), Version: 1, Payload: Placed{Cents: row.Cents}}
			if !yield(e, nil) {
				return
			}
		}
	}
	result, err := app.Import(ctx, history, daybook.ImportOptions{LeaveOutChanged: true})
	// endregion
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("imported:", result.Imported)
	for _, left := range result.LeftOut {
		fmt.Println("left out:", left.Stream, "from version", left.Version)
	}
	// Output:
	// imported: 2
	// left out: order-2 from version 1
}

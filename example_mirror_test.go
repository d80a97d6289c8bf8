package daybook_test

import (
	"context"
	"fmt"
	"log"
	"sync"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/projection"
)

// A mirror keeps another system equal to a view. Here that system is a map.
func ExampleApp_Mirror() {
	type Sale struct{ Cents int64 }
	sales := projection.View[string, Sale]{
		Name: "sales", Version: 1, Events: OrderEvents,
		Folds: []projection.Fold[string, Sale]{
			projection.On(projection.ByStream, func(_ Sale, e projection.Event[Placed]) Sale { return Sale{e.Payload.Cents} }),
		},
	}
	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()
	app := daybook.New(pool, daybook.Config{})
	daybook.Command(app, "order.place", daybook.Aggregate(app, OrderType), Place.Decide)

	var index sync.Map
	// region register
	search := projection.NewMirror("search", sales, func(ctx context.Context, batch []projection.Change[string, Sale]) error {
		for _, c := range batch {
			if c.Deleted {
				index.Delete(c.ID)
			} else {
				index.Store(c.ID, c.State)
			}
		}
		return nil
	})
	app.Project(sales)
	app.Mirror(search)
	// endregion
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}

	err := app.Run(ctx, func(ctx context.Context) error {
		reply, err := app.Send(ctx, "1", Place{Cents: 500})
		if err != nil {
			return err
		}
		// region wait
		if err := search.WaitFor(ctx, pool, reply.Token); err != nil {
			return err
		}
		// endregion
		for _, sale := range index.Range {
			fmt.Println("after the command:", sale)
		}

		index.Clear()
		// region resend
		if err := search.Resend(ctx, pool); err != nil {
			return err
		}
		// endregion
		return app.WaitIdle(ctx)
	})
	if err != nil {
		log.Fatal(err)
	}
	for _, sale := range index.Range {
		fmt.Println("after Resend:", sale)
	}
	// Output:
	// after the command: {500}
	// after Resend: {500}
}

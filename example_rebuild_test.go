package daybook_test

import (
	"context"
	"fmt"
	"log"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/projection"
)

// InvoicesV1 holds the net amount of each order.
var InvoicesV1 = projection.View[string, int64]{
	Name: "invoices", Version: 1, Events: OrderEvents,
	Folds: []projection.Fold[string, int64]{
		projection.On(projection.ByStream, func(_ int64, e projection.Event[Placed]) int64 { return e.Payload.Cents }),
	},
}

// InvoicesV2 adds 20% tax. It has the same Name and a higher Version.
var InvoicesV2 = projection.View[string, int64]{
	Name: "invoices", Version: 2, Events: OrderEvents,
	Folds: []projection.Fold[string, int64]{
		projection.On(projection.ByStream, func(_ int64, e projection.Event[Placed]) int64 { return e.Payload.Cents * 120 / 100 }),
	},
}

// deploy runs one release of the application. It places an order, waits for the view, and prints the amount of order 1.
func deploy(ctx context.Context, pool *pgxpool.Pool, invoices projection.View[string, int64], order string) error {
	app := daybook.New(pool, daybook.Config{Strict: true})
	daybook.Command(app, "order.place", daybook.Aggregate(app, OrderType), Place.Decide)
	app.Project(invoices)
	if err := app.Migrate(ctx); err != nil {
		return err
	}
	return app.Run(ctx, func(ctx context.Context) error {
		if _, err := app.Send(ctx, order, Place{Cents: 500}); err != nil {
			return err
		}
		// WaitIdle also waits for a rebuild, and for the switch to the new version.
		if err := app.WaitIdle(ctx); err != nil {
			return err
		}
		// The SQL view readmodels.invoices always shows the active version.
		var cents int64
		if err := pool.QueryRow(ctx, "SELECT value FROM readmodels.invoices WHERE key = '1'").Scan(&cents); err != nil {
			return err
		}
		fmt.Printf("version %d: order 1 costs %d\n", invoices.Version, cents)
		return nil
	})
}

// To change a view, raise its Version. The App replays the log into a new table, and switches readers to that table
// when it has caught up. OrderType is an aggregate whose command Place appends the event Placed.
func ExampleApp_Project_rebuild() {
	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	if err := deploy(ctx, pool, InvoicesV1, "1"); err != nil {
		log.Fatal(err)
	}
	if err := deploy(ctx, pool, InvoicesV2, "2"); err != nil {
		log.Fatal(err)
	}
	// Output:
	// version 1: order 1 costs 500
	// version 2: order 1 costs 600
}

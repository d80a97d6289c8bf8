package daybook_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga/schedule"
)

// The examples for the guides on reading: views, live views and events in SQL.

// A view is updated in the background. To read your own write, pass the command's consistency token to the read.
// OrderType is an aggregate whose command Place appends the event Placed.
func ExampleApp_Project() {
	// Sales is a row of the view salesTotals.
	type Sales struct{ Orders, Cents int64 }

	// salesTotals folds all Placed events into one row with the key "all".
	salesTotals := projection.View[string, Sales]{
		Name: "sales_totals", Version: 1, Events: OrderEvents,
		Folds: []projection.Fold[string, Sales]{
			projection.On(
				func(projection.Event[Placed]) string { return "all" },
				func(s Sales, e projection.Event[Placed]) Sales {
					return Sales{Orders: s.Orders + 1, Cents: s.Cents + e.Payload.Cents}
				}),
		},
	}

	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	app := daybook.New(pool, daybook.Config{})
	daybook.Command(app, "order.place", daybook.Aggregate(app, OrderType), Place.Decide)
	app.Project(salesTotals)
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
			sales, err := salesTotals.Get(ctx, pool, "all", projection.AtLeast(reply.Token), projection.Within(time.Minute))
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

// Watch yields a row now and after each change. Package viewhttp sends the same rows to a browser.
func ExampleApp_Project_watch() {
	// Sales is a row of the view salesTotals.
	type Sales struct{ Orders, Cents int64 }

	// salesTotals folds all Placed events into one row with the key "all".
	salesTotals := projection.View[string, Sales]{
		Name: "sales_totals", Version: 1, Events: OrderEvents,
		Folds: []projection.Fold[string, Sales]{
			projection.On(
				func(projection.Event[Placed]) string { return "all" },
				func(s Sales, e projection.Event[Placed]) Sales {
					return Sales{Orders: s.Orders + 1, Cents: s.Cents + e.Payload.Cents}
				}),
		},
	}

	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	app := daybook.New(pool, daybook.Config{})
	daybook.Command(app, "order.place", daybook.Aggregate(app, OrderType), Place.Decide)
	app.Project(salesTotals)
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}

	err := app.Run(ctx, func(ctx context.Context) error {
		for sales, err := range salesTotals.Watch(ctx, pool, "all") {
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

// An event table makes all events available to SQL, although the log stores them as MessagePack.
func ExampleApp_EventTable() {
	type PermitIssued struct {
		District string
		Fee      int64
	}

	type Permit struct{}

	permitType := aggregate.Define("permit", func(p Permit, _ PermitIssued) Permit { return p },
		eventstore.NewCatalog(eventstore.TypeOf[PermitIssued]("permit.issued")))

	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	app := daybook.New(pool, daybook.Config{})
	// region register
	events := app.EventTable("events", 1) // name, version
	// endregion
	permits := daybook.Aggregate(app, permitType)
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}

	err := app.Run(ctx, func(ctx context.Context) error {
		result, err := permits.Handle(ctx, "17", func(Permit) ([]PermitIssued, error) {
			return []PermitIssued{{District: "Harbour", Fee: 250}}, nil
		})
		if err != nil {
			return err
		}
		// region wait
		err = projection.NewWaiter(pool, projection.WaiterConfig{}).WaitFor(ctx, result.Token, events)
		// endregion
		if err != nil {
			return err
		}
		var stream, payload string
		err = pool.QueryRow(ctx, "SELECT stream_id, payload::text FROM readmodels.events WHERE type = 'permit.issued'").Scan(&stream, &payload)
		fmt.Println(stream, payload)
		return err
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output:
	// permit-17 {"Fee": 250, "District": "Harbour"}
}

// A job keeps the history files up to date. A program can also export them without running the App.
func ExampleApp_ExportHistory() {
	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()
	dir, err := os.MkdirTemp("", "lake")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	app := daybook.New(pool, daybook.Config{})
	defer app.Close()
	daybook.Aggregate(app, OrderType)
	// region nightly-history
	app.Schedule(schedule.Job{
		Name: "history", Cron: "30 2 * * *", Missed: schedule.Once,
		Run: func(ctx context.Context, _ schedule.Firing) error {
			_, err := app.ExportHistory(ctx, dir, 1)
			return err
		},
	})
	// endregion
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}

	// region export-history
	written, err := app.ExportHistory(ctx, dir, 1) // directory, version
	// endregion
	fmt.Println(written, err)
	fmt.Println(app.ExportHistory(ctx, dir, 1))
	// Output:
	// 1 <nil>
	// 0 <nil>
}

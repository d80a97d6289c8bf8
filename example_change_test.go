package daybook_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
)

// The examples for the guides on changing a program: rehearsals, rebuilds, upcasters and findings.

// A rehearsal finds the rows that a changed fold would change, before the code is deployed. OrderType is an aggregate
// whose command Place appends the event Placed.
func ExampleApp_Rehearse() {
	// newRelease returns an App whose view adds a fee to orders below 10 euros.
	newRelease := func(pool *pgxpool.Pool, fee int64) *daybook.App {
		app := daybook.New(pool, daybook.Config{})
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

	rehearse := func(ctx context.Context, app *daybook.App) error {
		report, err := app.Rehearse(ctx)
		fmt.Print(report)
		return errors.Join(err, report.Err())
	}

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

// To change a view, raise its Version. The App replays the log into a new table, and switches readers to that table
// when it has caught up. OrderType is an aggregate whose command Place appends the event Placed.
func ExampleApp_Project_rebuild() {
	// invoicesV1 holds the net amount of each order.
	invoicesV1 := projection.View[string, int64]{
		Name: "invoices", Version: 1, Events: OrderEvents,
		Folds: []projection.Fold[string, int64]{
			projection.On(projection.ByStream, func(_ int64, e projection.Event[Placed]) int64 { return e.Payload.Cents }),
		},
	}

	// invoicesV2 adds 20% tax. It has the same Name and a higher Version. Its column now means something else, so its
	// code must not read the rows of version 1 while its own are being built.
	invoicesV2 := projection.View[string, int64]{
		Name: "invoices", Version: 2, CompatibleWith: projection.NoVersion, Events: OrderEvents,
		Folds: []projection.Fold[string, int64]{
			projection.On(projection.ByStream, func(_ int64, e projection.Event[Placed]) int64 { return e.Payload.Cents * 120 / 100 }),
		},
	}

	// deploy runs one release of the application. It places an order, waits for the view, and prints the amount of order 1.
	deploy := func(ctx context.Context, pool *pgxpool.Pool, invoices projection.View[string, int64], order string) error {
		app := daybook.New(pool, daybook.Config{})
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

	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	if err := deploy(ctx, pool, invoicesV1, "1"); err != nil {
		log.Fatal(err)
	}
	if err := deploy(ctx, pool, invoicesV2, "2"); err != nil {
		log.Fatal(err)
	}
	// Output:
	// version 1: order 1 costs 500
	// version 2: order 1 costs 600
}

// Stored events never change, so a release that changes an event type declares an upcaster. Without one, Migrate and Run
// would fail with ErrIncompatibleChange.
func ExampleAggregate_upcaster() {
	// The first release stored fines in euros.
	type FinedV1 struct{ Euros int64 }

	driverTypeV1 := aggregate.Define("driver",
		func(euros int64, e FinedV1) int64 { return euros + e.Euros },
		eventstore.NewCatalog(eventstore.TypeOf[FinedV1]("driver.fined")))

	// The second release uses cents. Its upcaster converts events of version 1 whenever they are read.
	type Fined struct{ Cents int64 }

	driverType := aggregate.Define("driver",
		func(cents int64, e Fined) int64 { return cents + e.Cents },
		eventstore.NewCatalog(eventstore.TypeOf[Fined]("driver.fined",
			eventstore.Upcast(1, func(old FinedV1) (Fined, error) { return Fined{Cents: old.Euros * 100}, nil }))))

	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	// The first release appends an event.
	oldApp := daybook.New(pool, daybook.Config{})
	oldDrivers := daybook.Aggregate(oldApp, driverTypeV1)
	if err := oldApp.Migrate(ctx); err != nil {
		log.Fatal(err)
	}
	_, err := oldDrivers.Handle(ctx, "ada", func(int64) ([]FinedV1, error) { return []FinedV1{{Euros: 30}}, nil })
	if err != nil {
		log.Fatal(err)
	}
	oldApp.Close()

	// The second release reads it.
	app := daybook.New(pool, daybook.Config{})
	defer app.Close()
	drivers := daybook.Aggregate(app, driverType)
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}
	driver, err := drivers.Load(ctx, "ada")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("ada owes", driver.State, "cents")
	// Output: ada owes 3000 cents
}

// A finding is a risk of wrong or lost data. An App refuses to start until each finding is fixed or accepted.
func ExampleApp_Findings() {
	type Registered struct{ Email string }
	type Invited struct{ Email string }

	// Invited has the field of the unique key, but does not claim it. That may be a mistake.
	emails := eventstore.UniqueKey{Name: "email"}
	userType := aggregate.Define("user",
		func(events int, _ any) int { return events + 1 },
		eventstore.NewCatalog(
			eventstore.TypeOf[Registered]("user.registered", eventstore.Claims(emails, func(e Registered) string { return e.Email })),
			eventstore.TypeOf[Invited]("user.invited")))

	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	refused := daybook.New(pool, daybook.Config{})
	defer refused.Close()
	daybook.Aggregate(refused, userType)
	fmt.Println("refused:", errors.Is(refused.Migrate(ctx), daybook.ErrFinding))

	app := daybook.New(pool, daybook.Config{Accept: []string{"tag-omitted:email:user.invited"}})
	defer app.Close()
	daybook.Aggregate(app, userType)
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}
	findings, err := app.Findings(ctx)
	if err != nil {
		log.Fatal(err)
	}
	for _, f := range findings {
		fmt.Printf("%s (accepted: %t)\n", f.ID(), f.Accepted)
	}
	// Output:
	// refused: true
	// tag-omitted:email:user.invited (accepted: true)
}

package daybook_test

import (
	"context"
	"fmt"
	"log"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
)

// The first release stored fines in euros.
type FinedV1 struct{ Euros int64 }

var DriverTypeV1 = aggregate.Define("driver",
	func(euros int64, e FinedV1) int64 { return euros + e.Euros },
	eventstore.NewCatalog(eventstore.TypeOf[FinedV1]("driver.fined")))

// The second release uses cents. Its upcaster converts events of version 1 whenever they are read.
type Fined struct{ Cents int64 }

var DriverType = aggregate.Define("driver",
	func(cents int64, e Fined) int64 { return cents + e.Cents },
	eventstore.NewCatalog(eventstore.TypeOf[Fined]("driver.fined",
		eventstore.Upcast(1, func(old FinedV1) (Fined, error) { return Fined{Cents: old.Euros * 100}, nil }))))

// Stored events never change, so a release that changes an event type declares an upcaster. Without one, Migrate and Run
// would fail with ErrIncompatibleChange.
func ExampleAggregate_upcaster() {
	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	// The first release appends an event.
	oldApp := daybook.New(pool, daybook.Config{Strict: true})
	oldDrivers := daybook.Aggregate(oldApp, DriverTypeV1)
	if err := oldApp.Migrate(ctx); err != nil {
		log.Fatal(err)
	}
	_, err := oldDrivers.Handle(ctx, "ada", func(int64) ([]FinedV1, error) { return []FinedV1{{Euros: 30}}, nil })
	if err != nil {
		log.Fatal(err)
	}
	oldApp.Close()

	// The second release reads it.
	app := daybook.New(pool, daybook.Config{Strict: true})
	defer app.Close()
	drivers := daybook.Aggregate(app, DriverType)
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

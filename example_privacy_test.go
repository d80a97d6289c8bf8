package daybook_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/projection"
)

// The examples for the guides on privacy and tenants.

// Forget destroys a subject's key. The events stay in the log, but their personal fields can no longer be read.
func ExampleApp_Forget() {
	// Registered is an event with a personal field. Email is encrypted with a key that belongs to the subject.
	type Registered struct {
		Customer string `privacy:"subject"`
		Email    string `privacy:"personal"`
		Plan     string
	}

	type Customer struct{ Email, Plan string }

	evolve := func(_ Customer, e Registered) Customer { return Customer{Email: e.Email, Plan: e.Plan} }

	customerType := aggregate.Define("customer", evolve,
		eventstore.NewCatalog(eventstore.TypeOf[Registered]("customer.registered")))

	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	// A master key protects the subjects' keys. In production, it comes from a KMS or a mounted secret.
	dir, err := os.MkdirTemp("", "keys")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	keyset := filepath.Join(dir, "keyset.json")
	if err := privacy.AddLocalKey(keyset); err != nil {
		log.Fatal(err)
	}

	app := daybook.New(pool, daybook.Config{Privacy: privacy.Config{KMS: privacy.LocalKeyset(keyset)}})
	customers := daybook.Aggregate(app, customerType)
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}

	err = app.Run(ctx, func(ctx context.Context) error {
		result, err := customers.Handle(ctx, "42", func(Customer) ([]Registered, error) {
			return []Registered{{Customer: "customer-42", Email: "ada@example.com", Plan: "pro"}}, nil
		})
		if err != nil {
			return err
		}
		fmt.Printf("before: %+v\n", result.State)

		if _, err := app.Forget(ctx, "customer-42", "support", "erasure request"); err != nil {
			return err
		}
		customer, err := customers.Load(ctx, "42")
		if err != nil {
			return err
		}
		fmt.Printf("after: %+v\n", customer.State)
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output:
	// before: {Email:ada@example.com Plan:pro}
	// after: {Email:[erased]2fqr1r8gjpcmt Plan:pro}
}

// With Config.Tenants, each tenant has its own streams and rows. OrderType is an aggregate whose command Place appends the
// event Placed.
func ExampleWithTenant() {
	// invoices holds the amount of each order.
	invoices := projection.View[string, int64]{
		Name: "invoices", Version: 1, Events: OrderEvents,
		Folds: []projection.Fold[string, int64]{
			projection.On(projection.ByStream, func(_ int64, e projection.Event[Placed]) int64 { return e.Payload.Cents }),
		},
	}

	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	app := daybook.New(pool, daybook.Config{Tenants: true})
	daybook.Command(app, "order.place", daybook.Aggregate(app, OrderType), Place.Decide)
	app.Project(invoices)
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}

	order := func(ctx context.Context, tenant string, cents int64) error {
		// region tenant
		if err := app.Tenants().Add(ctx, tenant); err != nil { // once, when the customer signs up
			return err
		}
		ctx = daybook.WithTenant(ctx, tenant)
		reply, err := app.Send(ctx, "42", Place{Cents: cents})
		if err != nil {
			return err
		}
		amount, err := invoices.Get(ctx, pool, "42", projection.AtLeast(reply.Token))
		// endregion
		fmt.Println(tenant, reply.Stream, amount)
		return err
	}
	err := app.Run(ctx, func(ctx context.Context) error {
		_, err := app.Send(ctx, "42", Place{Cents: 1})
		fmt.Println("refused without a tenant:", errors.Is(err, eventstore.ErrNoTenant))
		return errors.Join(order(ctx, "acme", 500), order(ctx, "globex", 20))
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output:
	// refused without a tenant: true
	// acme order-42 500
	// globex order-42 20
}

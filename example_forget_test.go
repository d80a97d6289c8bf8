package daybook_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
)

// Registered is an event with a personal field. Email is encrypted with a key that belongs to the subject.
type Registered struct {
	Customer string `privacy:"subject"`
	Email    string `privacy:"personal"`
	Plan     string
}

type Customer struct{ Email, Plan string }

func (Customer) Evolve(e Registered) Customer { return Customer{Email: e.Email, Plan: e.Plan} }

var CustomerType = aggregate.Define("customer", Customer.Evolve,
	eventstore.NewCatalog(eventstore.TypeOf[Registered]("customer.registered")))

// Forget destroys a subject's key. The events stay in the log, but their personal fields can no longer be read.
func ExampleApp_Forget() {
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

	app := daybook.New(pool, daybook.Config{Strict: true, Privacy: privacy.Config{KMS: privacy.LocalKeyset(keyset)}})
	customers := daybook.Aggregate(app, CustomerType)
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
	// after: {Email:[erased] Plan:pro}
}

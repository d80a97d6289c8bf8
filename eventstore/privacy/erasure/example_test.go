package erasure_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// App.Forget erases a subject, and returns the Status of the erasure.
func Example() {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
		type Registered struct {
			Customer string `privacy:"subject"`
			Email    string `privacy:"personal"`
			Plan     string
		}
		evolve := func(_, e Registered) Registered { return e }
		events := eventstore.NewCatalog(eventstore.TypeOf[Registered]("customer.registered"))

		// A master key protects the subjects' keys. In production, it comes from a KMS or a mounted secret.
		dir, err := os.MkdirTemp("", "keys")
		if err != nil {
			return err
		}
		defer os.RemoveAll(dir)
		keyset := filepath.Join(dir, "keyset.json")
		if err := privacy.AddLocalKey(keyset); err != nil {
			return err
		}

		app := daybook.New(pool, daybook.Config{Privacy: privacy.Config{KMS: privacy.LocalKeyset(keyset)}})
		defer app.Close()
		customers := daybook.Aggregate(app, aggregate.Define("customer", evolve, events))
		if err := app.Migrate(ctx); err != nil {
			return err
		}
		_, err = customers.Handle(ctx, "42", func(Registered) ([]Registered, error) {
			return []Registered{{Customer: "42", Email: "ada@example.com", Plan: "pro"}}, nil
		})
		if err != nil {
			return err
		}

		status, err := app.Forget(ctx, "42", "support", "ticket 7")
		if err != nil {
			return err
		}
		fmt.Println("completed:", !status.CompletedAt.IsZero())
		fmt.Println("not erased:", status.NotErased)
		return nil
	})
	// Output:
	// completed: true
	// not erased: []
}

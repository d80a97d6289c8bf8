package postgres_test

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// An App installs, opens and closes the store. Open returns it, for the methods that only PostgreSQL has.
func Example() {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool, _ *postgres.Store) error {
		app := daybook.New(pool, daybook.Config{Store: postgres.Config{KeepKeys: 48 * time.Hour}})
		defer app.Close()
		if err := app.Migrate(ctx); err != nil {
			return err
		}
		store, err := app.Open(ctx)
		if err != nil {
			return err
		}
		status, err := store.Status(ctx)
		if err != nil {
			return err
		}
		fmt.Println("schema:", status.Schema)
		return nil
	})
	// Output: schema: daybook
}

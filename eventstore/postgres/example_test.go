package postgres_test

import (
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// An App installs, opens and closes the store. Open returns it, for the methods that only PostgreSQL has.
func Example() {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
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

func ExampleStore_Import() {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
		app := daybook.New(pool, daybook.Config{})
		defer app.Close()
		store, err := app.Open(ctx)
		if err != nil {
			return err
		}
		history := func(yield func(eventstore.RecordedEvent, error) bool) {
			for i, payload := range []string{`{"Amount":100}`, `{"Amount":250}`} { // rows of the old store
				e := eventstore.RecordedEvent{
					Stream: eventstore.NewStreamID("account", "42"), Version: eventstore.Version(i + 1),
					RecordedAt: time.Date(2019, time.March, i+1, 9, 0, 0, 0, time.UTC),
					EventData:  eventstore.EventData{Type: "account.deposited", ContentType: "application/json", Data: []byte(payload)},
				}
				e.ID = uuid.NewSHA1(uuid.NameSpaceURL, fmt.Appendf(nil, "%s/%d", e.Stream, e.Version)) // the same in every run
				if !yield(e, nil) {
					return
				}
			}
		}
		for range 2 {
			result, err := store.Import(ctx, history, postgres.ImportConfig{})
			if err != nil {
				return err
			}
			fmt.Printf("%+v\n", result)
		}
		return nil
	})
	// Output:
	// {Imported:2 Skipped:0}
	// {Imported:0 Skipped:2}
}

package bus_test

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// An App owns a bus. The application adds middleware to it, and passes options to Send.
func Example() {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
		app := daybook.New(pool, daybook.Config{Middleware: []bus.Middleware{bus.Log(slog.New(slog.DiscardHandler))}})
		defer app.Close()
		daybook.Command(app, "account.deposit", daybook.Aggregate(app, AccountType), Deposit.Decide)
		if err := app.Migrate(ctx); err != nil {
			return err
		}

		for range 2 { // the key makes the second call repeat the first reply
			reply, err := app.Send(ctx, "42", Deposit{Account: "42", Cents: 100}, bus.WithKey("request-1"))
			if err != nil {
				return err
			}
			fmt.Println(reply.Stream, "is at version", reply.Version)
		}
		return nil
	})
	// Output:
	// account-42 is at version 1
	// account-42 is at version 1
}

package commands_test

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// The App stores the command, and its dispatcher executes it. The sender watches the operation until it ends.
func Example() {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
		app := daybook.New(pool, daybook.Config{})
		defer app.Close()
		daybook.Command(app, "account.deposit", daybook.Aggregate(app, accounts), Deposit.Decide)
		if err := app.Migrate(ctx); err != nil {
			return err
		}

		return app.Run(ctx, func(ctx context.Context) error {
			id, err := app.Enqueue(ctx, "42", Deposit{Cents: 100}, bus.WithKey("request-1"), bus.InScope("shop"))
			if err != nil {
				return err
			}
			var last bus.Operation
			for operation, err := range app.Queue().Watch(ctx, "shop", id) {
				if err != nil {
					return err
				}
				last = operation
			}
			fmt.Println(last.State)
			return nil
		})
	})
	// Output: done
}

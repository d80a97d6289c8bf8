package deadletter_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/projection"
)

// A projection of an App fails until its cause is fixed. An operator finds the group of dead letters, and redrives it.
func Example() {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
		var fixed atomic.Bool
		booked := make(chan string, 1)
		book := func(_ context.Context, _ pgx.Tx, e projection.Event[Paid]) error {
			if !fixed.Load() {
				return errors.New("no exchange rate")
			}
			booked <- e.Stream.ID // a real handler writes through the transaction
			return nil
		}

		app := daybook.New(pool, daybook.Config{Projections: projection.Config{Attempts: 1}}) // no retries
		defer app.Close()
		orders := daybook.Aggregate(app, aggregate.Define("order", func(_, e Paid) Paid { return e }, shopEvents))
		app.Project(projection.Projection{Name: "bookings", Version: 1, ForeignTables: true, Events: shopEvents, Handlers: []projection.Handler{projection.Handle(book)}})
		if err := app.Migrate(ctx); err != nil {
			return err
		}

		return app.Run(ctx, func(ctx context.Context) error {
			if _, err := orders.Handle(ctx, "42", func(Paid) ([]Paid, error) { return []Paid{{Cents: 500}}, nil }); err != nil {
				return err
			}
			fmt.Println("needs an operator:", app.WaitIdle(ctx) != nil)

			letters, err := app.DeadLetters()
			if err != nil {
				return err
			}
			groups, err := letters.Groups(ctx, deadletter.Filter{Consumer: "bookings"})
			if err != nil {
				return err
			}
			fixed.Store(true)
			for _, group := range groups {
				fmt.Println(group.Letters, "dead letter:", group.Error)
				if _, err := letters.Redrive(ctx, deadletter.OfGroup(group.Fingerprint), deadletter.Options{Actor: "ops"}); err != nil {
					return err
				}
				select {
				case id := <-booked:
					fmt.Println("booked order", id)
				case <-ctx.Done():
				}
			}
			return nil
		})
	})
	// Output:
	// needs an operator: true
	// 1 dead letter: no exchange rate
	// booked order 42
}

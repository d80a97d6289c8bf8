package daybook_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync/atomic"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/projection"
)

// newLedger returns a projection whose handler fails until fixed is set. It then sends each order's ID to booked.
func newLedger(fixed *atomic.Bool, booked chan<- string) projection.Projection {
	book := func(_ context.Context, _ pgx.Tx, e projection.Event[Placed]) error {
		if !fixed.Load() {
			return errors.New("no exchange rate")
		}
		booked <- e.Stream.ID // a real handler writes through the transaction
		return nil
	}
	return projection.Projection{Name: "ledger", Version: 1, Events: OrderEvents, Handlers: []projection.Handler{projection.Handle(book)}}
}

// An event whose handler keeps failing becomes a dead letter. It blocks only its own stream, until an operator redrives
// it. The CLI and the console offer the same operations. OrderType is an aggregate whose command Place appends the event
// Placed.
func ExampleApp_Project_deadLetter() {
	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	var fixed atomic.Bool
	booked := make(chan string, 1)
	app := daybook.New(pool, daybook.Config{Strict: true, Projections: projection.Config{Attempts: 1}}) // no retries
	daybook.Command(app, "order.place", daybook.Aggregate(app, OrderType), Place.Decide)
	app.Project(newLedger(&fixed, booked))
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}
	letters, err := deadletter.New(pool, deadletter.Config{})
	if err != nil {
		log.Fatal(err)
	}

	err = app.Run(ctx, func(ctx context.Context) error {
		if _, err := app.Send(ctx, "42", Place{Cents: 500}); err != nil {
			return err
		}
		// WaitIdle fails as soon as there is work that needs an operator.
		fmt.Println("needs an operator:", app.WaitIdle(ctx) != nil)

		page, err := letters.List(ctx, deadletter.Filter{Consumer: "ledger"})
		if err != nil {
			return err
		}
		fixed.Store(true)
		for _, letter := range page.Letters {
			fmt.Printf("%s of %s is %s: %s\n", letter.Type, letter.Stream, letter.State, letter.Error)
			if _, err := letters.Redrive(ctx, deadletter.One(letter.ID), deadletter.Options{Actor: "ops"}); err != nil {
				return err
			}
			fmt.Println("booked order", <-booked)
		}
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output:
	// needs an operator: true
	// order.placed of order-42 is parked: no exchange rate
	// booked order 42
}

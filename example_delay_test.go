package daybook_test

import (
	"context"
	"fmt"
	"log"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/saga"
)

// CancelUnpaid cancels an order 15 minutes after it was placed, unless it is paid by then.
var CancelUnpaid = saga.After("cancel-unpaid", 15*time.Minute, OrderEvents,
	saga.When(func(e saga.Event[Placed]) (string, Cancel) { return e.Stream.ID, Cancel{} }),
	saga.Unless(saga.KeyOf(func(e saga.Event[Paid]) string { return e.Stream.ID })))

// A delayed command is stored in PostgreSQL, so it survives restarts. OrderType is an aggregate whose commands Place, Pay
// and Cancel append the events Placed, Paid and Canceled.
func ExampleApp_Sagas_delayedCommand() {
	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	// A fake clock lets the example skip ahead.
	var minutes atomic.Int64
	clock := func() time.Time { return time.Date(2030, 1, 1, 12, int(minutes.Load()), 0, 0, time.UTC) }

	app := daybook.New(pool, daybook.Config{Strict: true, Clock: clock, Sagas: saga.Config{Poll: 20 * time.Millisecond}})
	orders := daybook.Aggregate(app, OrderType)
	daybook.Command(app, "order.place", orders, Place.Decide)
	daybook.Command(app, "order.pay", orders, Pay.Decide)
	daybook.Command(app, "order.cancel", orders, Cancel.Decide)
	app.Sagas(CancelUnpaid)
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}

	err := app.Run(ctx, func(ctx context.Context) error {
		if _, err := app.Send(ctx, "42", Place{Cents: 500}); err != nil {
			return err
		}
		for _, elapsed := range []int64{10, 20} {
			minutes.Store(elapsed)
			if err := app.WaitIdle(ctx); err != nil {
				return err
			}
			order, err := orders.Load(ctx, "42")
			if err != nil {
				return err
			}
			fmt.Printf("after %d minutes: %s\n", elapsed, order.State.Status)
		}
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output:
	// after 10 minutes: placed
	// after 20 minutes: canceled
}

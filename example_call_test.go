package daybook_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/saga"
)

// Sale is the state of one saga instance.
type Sale struct {
	Cents   int64
	Receipt string
}

func (s Sale) charged(receipt string) Sale {
	s.Receipt = receipt
	return s
}

// A real function would pass call.Key to the provider as the idempotency key.
func chargeCard(ctx context.Context, s Sale, call saga.Invocation) (receipt string, err error) {
	fmt.Println("charged", s.Cents)
	return "receipt 7", nil
}

func refundCard(ctx context.Context, s Sale, call saga.Invocation) (struct{}, error) {
	fmt.Println("refunded", s.Receipt)
	return struct{}{}, nil
}

func shipParcel(ctx context.Context, s Sale, call saga.Invocation) (struct{}, error) {
	return struct{}{}, bus.Refuse("no_route", errors.New("the carrier does not serve this address"))
}

// A step can be a function, which needs no command type, handler or event. Here the carrier refuses the parcel, so the
// saga refunds the charge. OrderType is an aggregate whose command Place appends the event Placed.
func ExampleApp_Sagas_functions() {
	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	app := daybook.New(pool, daybook.Config{Strict: true})
	daybook.Command(app, "order.place", daybook.Aggregate(app, OrderType), Place.Decide)
	app.Sagas(saga.Define(saga.Process[Sale]{
		Name: "sale", Version: 1, Events: OrderEvents,
		Start: saga.StartOn(func(e saga.Event[Placed]) Sale { return Sale{Cents: e.Payload.Cents} }),
		Steps: []saga.Step[Sale]{
			{Name: "charge", Do: saga.Call(chargeCard, Sale.charged), Undo: saga.Call(refundCard, nil), Deadline: time.Hour},
			{Name: "ship", Do: saga.Call(shipParcel, nil), Pivot: true},
		},
	}))
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}

	err := app.Run(ctx, func(ctx context.Context) error {
		if _, err := app.Send(ctx, "42", Place{Cents: 500}); err != nil {
			return err
		}
		return app.WaitIdle(ctx)
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output:
	// charged 500
	// refunded receipt 7
}

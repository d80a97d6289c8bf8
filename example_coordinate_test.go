package daybook_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

// The examples for the guides on coordinating: sagas, the outbox and dead letters.

// When a step is refused, a saga compensates the earlier steps. Here the room is taken, so the saga releases the seat.
// OrderType is an aggregate whose command Place appends the event Placed.
func ExampleApp_Sagas() {
	// A resource is a seat or a room. At most one order holds it.
	type (
		Resource      struct{ Holder string }
		Reserve       struct{ Order string }
		Release       struct{ Order string }
		HolderChanged struct{ Holder string }
	)

	evolve := func(_ Resource, e HolderChanged) Resource { return Resource(e) }

	reserve := func(c Reserve, r Resource) ([]HolderChanged, error) {
		if r.Holder != "" {
			return nil, errors.New("already reserved")
		}
		return []HolderChanged{{Holder: c.Order}}, nil
	}

	release := func(c Release, r Resource) ([]HolderChanged, error) {
		if r.Holder != c.Order {
			return nil, nil // a compensation must succeed when there is nothing to undo
		}
		return []HolderChanged{{Holder: ""}}, nil
	}

	resourceType := aggregate.Define("resource", evolve,
		eventstore.NewCatalog(eventstore.TypeOf[HolderChanged]("resource.holder-changed")))

	// Trip is the state of one saga instance. Each function below returns an aggregate's ID and a command for it.
	type Trip struct{ Order string }

	reserveSeat := func(t Trip) (string, Reserve) { return "seat", Reserve(t) }
	releaseSeat := func(t Trip) (string, Release) { return "seat", Release(t) }
	reserveRoom := func(t Trip) (string, Reserve) { return "room", Reserve(t) }

	// booking reserves both the seat and the room for a placed order, or neither.
	booking := saga.Define(saga.Process[Trip]{
		Name: "booking", Version: 1, Events: OrderEvents,
		Start: saga.StartOn(func(e saga.Event[Placed]) Trip { return Trip{Order: e.Stream.ID} }),
		Steps: []saga.Step[Trip]{
			{Name: "seat", Do: saga.Send(reserveSeat), Undo: saga.Send(releaseSeat)},
			{Name: "room", Do: saga.Send(reserveRoom), Pivot: true}, // nothing is undone after this step succeeds
		},
	})

	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	app := daybook.New(pool, daybook.Config{})
	resources := daybook.Aggregate(app, resourceType)
	daybook.Command(app, "resource.reserve", resources, reserve)
	daybook.Command(app, "resource.release", resources, release)
	daybook.Command(app, "order.place", daybook.Aggregate(app, OrderType), Place.Decide)
	app.Sagas(booking)
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}

	err := app.Run(ctx, func(ctx context.Context) error {
		if _, err := app.Send(ctx, "room", Reserve{Order: "41"}); err != nil {
			return err
		}
		if _, err := app.Send(ctx, "42", Place{Cents: 500}); err != nil {
			return err
		}
		if err := app.WaitIdle(ctx); err != nil {
			return err
		}
		seat, err := resources.Load(ctx, "seat")
		if err != nil {
			return err
		}
		fmt.Printf("the seat changed hands %d times, and its holder is %q\n", seat.Version, seat.State.Holder)
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output: the seat changed hands 2 times, and its holder is ""
}

// A delayed command is stored in PostgreSQL, so it survives restarts. OrderType is an aggregate whose commands Place, Pay
// and Cancel append the events Placed, Paid and Canceled.
func ExampleApp_Sagas_delayedCommand() {
	// cancelUnpaid cancels an order 15 minutes after it was placed, unless it is paid by then.
	cancelUnpaid := saga.After("cancel-unpaid", 15*time.Minute, OrderEvents,
		saga.When(func(e saga.Event[Placed]) (string, Cancel) { return e.Stream.ID, Cancel{} }),
		saga.Unless(saga.KeyOf(func(e saga.Event[Paid]) string { return e.Stream.ID })))

	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	// A fake clock lets the example skip ahead.
	var minutes atomic.Int64
	clock := func() time.Time { return time.Date(2030, 1, 1, 12, int(minutes.Load()), 0, 0, time.UTC) }

	app := daybook.New(pool, daybook.Config{Clock: clock, Sagas: saga.Config{Poll: 20 * time.Millisecond}})
	orders := daybook.Aggregate(app, OrderType)
	daybook.Command(app, "order.place", orders, Place.Decide)
	daybook.Command(app, "order.pay", orders, Pay.Decide)
	daybook.Command(app, "order.cancel", orders, Cancel.Decide)
	app.Sagas(cancelUnpaid)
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

// A step can be a function, which needs no command type, handler or event. Here the carrier refuses the parcel, so the
// saga refunds the charge. OrderType is an aggregate whose command Place appends the event Placed.
func ExampleApp_Sagas_functions() {
	// Sale is the state of one saga instance.
	type Sale struct {
		Cents   int64
		Receipt string
	}

	charged := func(s Sale, receipt string) Sale {
		s.Receipt = receipt
		return s
	}

	// A real function would pass call.Key to the provider as the idempotency key.
	chargeCard := func(ctx context.Context, s Sale, call saga.Invocation) (receipt string, err error) {
		fmt.Println("charged", s.Cents)
		return "receipt 7", nil
	}

	refundCard := func(ctx context.Context, s Sale, call saga.Invocation) (struct{}, error) {
		fmt.Println("refunded", s.Receipt)
		return struct{}{}, nil
	}

	shipParcel := func(ctx context.Context, s Sale, call saga.Invocation) (struct{}, error) {
		return struct{}{}, bus.Refuse("no_route", errors.New("the carrier does not serve this address"))
	}

	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	app := daybook.New(pool, daybook.Config{})
	daybook.Command(app, "order.place", daybook.Aggregate(app, OrderType), Place.Decide)
	app.Sagas(saga.Define(saga.Process[Sale]{
		Name: "sale", Version: 1, Events: OrderEvents,
		Start: saga.StartOn(func(e saga.Event[Placed]) Sale { return Sale{Cents: e.Payload.Cents} }),
		Steps: []saga.Step[Sale]{
			{Name: "charge", Do: saga.Call(chargeCard, charged), Undo: saga.Call(refundCard, nil), Deadline: time.Hour},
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

// Each append writes its events to an outbox in the same transaction, and a relay publishes them at least once.
// OrderType is an aggregate whose command Place appends the event "order.placed".
func ExampleApp_Publish() {
	// printNextEvent stands in for another service. A real one uses App.Inbox, which also discards duplicates.
	printNextEvent := func(messages <-chan *message.Message) error {
		for msg := range messages {
			received, err := outbox.Decode(msg)
			if err != nil {
				return err
			}
			msg.Ack()
			if received.Kind == outbox.KindEvent { // other kinds report the relay's progress
				fmt.Println("received", received.Type, "of", received.Stream)
				return nil
			}
		}
		return outbox.ErrSubscriberClosed
	}

	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	// The subpackages of outbox connect to Kafka, NATS JetStream, RabbitMQ and others. This broker is in memory.
	broker := gochannel.NewGoChannel(gochannel.Config{}, nil)
	defer broker.Close()
	messages, err := broker.Subscribe(ctx, "orders")
	if err != nil {
		log.Fatal(err)
	}

	app := daybook.New(pool, daybook.Config{})
	daybook.Command(app, "order.place", daybook.Aggregate(app, OrderType), Place.Decide)
	app.Publish("orders", broker)
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}

	err = app.Run(ctx, func(ctx context.Context) error {
		if _, err := app.Send(ctx, "42", Place{Cents: 500}); err != nil {
			return err
		}
		return printNextEvent(messages)
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output: received order.placed of order-42
}

// An event whose handler keeps failing becomes a dead letter. It blocks only its own stream, until an operator redrives
// it. The CLI and the console offer the same operations. OrderType is an aggregate whose command Place appends the event
// Placed.
func ExampleApp_Project_deadLetter() {
	// newLedger returns a projection whose handler fails until fixed is set. It then sends each order's ID to booked.
	newLedger := func(fixed *atomic.Bool, booked chan<- string) projection.Projection {
		book := func(_ context.Context, _ pgx.Tx, e projection.Event[Placed]) error {
			if !fixed.Load() {
				return errors.New("no exchange rate")
			}
			booked <- e.Stream.ID // a real handler writes through the transaction
			return nil
		}
		return projection.Projection{Name: "ledger", Version: 1, ForeignTables: true, Events: OrderEvents, Handlers: []projection.Handler{projection.Handle(book)}}
	}

	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	var fixed atomic.Bool
	booked := make(chan string, 1)
	app := daybook.New(pool, daybook.Config{Projections: projection.Config{Attempts: 1}}) // no retries
	daybook.Command(app, "order.place", daybook.Aggregate(app, OrderType), Place.Decide)
	app.Project(newLedger(&fixed, booked))
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}
	letters, err := app.DeadLetters()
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

package daybook_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/snapshot"
)

// The events of an order.
type (
	OrderEvent interface{ orderEvent() }

	Placed   struct{ Cents int64 }
	Paid     struct{}
	Shipped  struct{}
	Canceled struct{}
)

func (Placed) orderEvent()   {}
func (Paid) orderEvent()     {}
func (Shipped) orderEvent()  {}
func (Canceled) orderEvent() {}

// Order is the state of the aggregate.
type Order struct {
	Cents  int64
	Status string
}

func (o Order) Evolve(e OrderEvent) Order {
	switch e := e.(type) {
	case Placed:
		o = Order{Cents: e.Cents, Status: "placed"}
	case Paid:
		o.Status = "paid"
	case Shipped:
		o.Status = "shipped"
	case Canceled:
		o.Status = "canceled"
	}
	return o
}

// The commands of an order.
type (
	Place  struct{ Cents int64 }
	Pay    struct{}
	Ship   struct{}
	Cancel struct{}
)

func (c Place) Validate() error {
	if c.Cents <= 0 {
		return errors.New("the amount must be positive")
	}
	return nil
}

func (c Place) Decide(Order) ([]OrderEvent, error) { return []OrderEvent{Placed(c)}, nil }
func (Pay) Decide(Order) ([]OrderEvent, error)     { return []OrderEvent{Paid{}}, nil }
func (Ship) Decide(Order) ([]OrderEvent, error)    { return []OrderEvent{Shipped{}}, nil }
func (Cancel) Decide(Order) ([]OrderEvent, error)  { return []OrderEvent{Canceled{}}, nil }

var (
	OrderEvents = eventstore.NewCatalog(
		eventstore.TypeOf[Placed]("order.placed"),
		eventstore.TypeOf[Paid]("order.paid"),
		eventstore.TypeOf[Shipped]("order.shipped"),
		eventstore.TypeOf[Canceled]("order.canceled"),
	)
	OrderType = aggregate.Define("order", Order.Evolve, OrderEvents)
)

// OrderStatus is a view with the status of each order.
var OrderStatus = projection.View[string, string]{
	Name: "order_status", Version: 1, Events: OrderEvents,
	Folds: []projection.Fold[string, string]{
		projection.On(projection.ByStream, func(string, projection.Event[Placed]) string { return "placed" }),
		projection.On(projection.ByStream, func(string, projection.Event[Paid]) string { return "paid" }),
		projection.On(projection.ByStream, func(string, projection.Event[Shipped]) string { return "shipped" }),
	},
}

// CheckoutState is the state of one instance of Checkout.
type CheckoutState struct{ Order string }

// Checkout is a saga that pays for each placed order, and then ships it.
var Checkout = saga.Define(saga.Process[CheckoutState]{
	Name: "checkout", Version: 1, Events: OrderEvents,
	Start: saga.StartOn(func(e saga.Event[Placed]) CheckoutState { return CheckoutState{Order: e.Stream.ID} }),
	Steps: []saga.Step[CheckoutState]{
		{Name: "pay", Do: saga.Send(func(s CheckoutState) (string, Pay) { return s.Order, Pay{} }), Pivot: true},
		{Name: "ship", Do: saga.Send(func(s CheckoutState) (string, Ship) { return s.Order, Ship{} })},
	},
})

func runShop(ctx context.Context, pool *pgxpool.Pool) error {
	broker := gochannel.NewGoChannel(gochannel.Config{}, nil)
	defer broker.Close()

	// region wiring
	app := daybook.New(pool, daybook.Config{})
	orders := daybook.Aggregate(app, OrderType, app.Snapshots(snapshot.Every(100)))
	daybook.Command(app, "order.place", orders, Place.Decide)
	daybook.Command(app, "order.pay", orders, Pay.Decide)
	daybook.Command(app, "order.ship", orders, Ship.Decide)
	app.Project(OrderStatus)
	app.Sagas(Checkout)
	app.Publish("orders", broker) // optional
	if err := app.Migrate(ctx); err != nil {
		return err
	}
	// endregion

	return app.Run(ctx, func(ctx context.Context) error {
		if _, err := app.Send(ctx, "42", Place{Cents: 500}); err != nil {
			return err
		}
		if err := app.WaitIdle(ctx); err != nil {
			return err
		}
		status, err := OrderStatus.Get(ctx, pool, "42")
		if err != nil {
			return err
		}
		fmt.Println("order 42 is", status)
		return nil
	})
}

// One App runs the whole pipeline: commands, snapshots, a view, a saga and a broker. OrderType is an aggregate whose commands
// Place, Pay and Ship append the events Placed, Paid and Shipped.
func ExampleApp() {
	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	if err := runShop(ctx, pool); err != nil {
		log.Fatal(err)
	}
	// Output: order 42 is shipped
}

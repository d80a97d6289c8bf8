package apptest

import (
	"errors"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/snapshot"
)

type (
	Event   interface{ orderEvent() }
	Placed  struct{ Cents int64 }
	Paid    struct{}
	Shipped struct{}
)

func (Placed) orderEvent()  {}
func (Paid) orderEvent()    {}
func (Shipped) orderEvent() {}

type Order struct {
	Cents  int64
	Status string
}

func (o Order) Evolve(e Event) Order {
	switch e := e.(type) {
	case Placed:
		o = Order{e.Cents, "placed"}
	case Paid:
		o.Status = "paid"
	case Shipped:
		o.Status = "shipped"
	}
	return o
}

type (
	Place struct{ Cents int64 }
	Pay   struct{}
	Ship  struct{}
)

func (c Place) Validate() error {
	if c.Cents <= 0 {
		return errors.New("the amount must be positive")
	}
	return nil
}

func (c Place) Decide(Order) ([]Event, error) { return []Event{Placed(c)}, nil }
func (Pay) Decide(Order) ([]Event, error)     { return []Event{Paid{}}, nil }
func (Ship) Decide(Order) ([]Event, error)    { return []Event{Shipped{}}, nil }

var (
	Events = eventstore.NewCatalog(
		eventstore.TypeOf[Placed]("order.placed"), eventstore.TypeOf[Paid]("order.paid"), eventstore.TypeOf[Shipped]("order.shipped"))
	OrderType   = aggregate.Define("order", Order.Evolve, Events)
	OrderStatus = StatusView("order_status")
	Checkout    = CheckoutSaga("checkout", 1)
)

func Fold[E Event](o Order, e projection.Event[E]) Order { return o.Evolve(e.Payload) }

func StatusView(name string) projection.View[string, Order] {
	return projection.View[string, Order]{Name: name, Version: 1, Events: Events, Folds: []projection.Fold[string, Order]{
		projection.On(projection.ByStream, Fold[Placed]),
		projection.On(projection.ByStream, Fold[Paid]),
		projection.On(projection.ByStream, Fold[Shipped]),
	}}
}

func CheckoutSaga(name string, version int) saga.Definition {
	type state struct{ Order string }
	return saga.Define(saga.Process[state]{
		Name: name, Version: version, Events: Events,
		Start: saga.StartOn(func(e saga.Event[Placed]) state { return state{e.Stream.ID} }),
		Steps: []saga.Step[state]{
			{Name: "pay", Do: saga.Send(func(s state) (string, Pay) { return s.Order, Pay{} }), NothingToUndo: "test"},
			{Name: "ship", Do: saga.Send(func(s state) (string, Ship) { return s.Order, Ship{} }), NothingToUndo: "test"},
		},
	})
}

// RegisterOrders registers the order aggregate and its commands.
func RegisterOrders(app *daybook.App) *aggregate.Repository[Order, Event] {
	orders := daybook.Aggregate(app, OrderType, app.Snapshots(snapshot.Every(1)))
	daybook.Command(app, "order.place", orders, Place.Decide)
	daybook.Command(app, "order.pay", orders, Pay.Decide)
	daybook.Command(app, "order.ship", orders, Ship.Decide)
	return orders
}

// RegisterShop registers the orders, their status view and the checkout saga.
func RegisterShop(app *daybook.App) { WithSagas(Checkout)(app) }

// WithSagas returns a function like [RegisterShop] that registers the given sagas instead of checkout.
func WithSagas(definitions ...saga.Definition) func(*daybook.App) {
	return func(app *daybook.App) {
		RegisterOrders(app)
		app.Project(OrderStatus)
		app.Sagas(definitions...)
	}
}

package daybook_test

import (
	"errors"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
)

// This file has the order aggregate that several examples share.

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

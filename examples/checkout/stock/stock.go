package stock

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
)

// The errors with which an item refuses a command.
var (
	ErrQuantity    = errors.New("stock: a quantity must be at least 1")
	ErrReserved    = errors.New("stock: reserved already") // the order already has a reservation
	ErrNotReserved = errors.New("stock: not reserved")     // the order has no reservation
)

// Event is a fact about an item.
//
//sumtype:decl
type Event interface{ stockEvent() }

// Received records a delivery to the warehouse.
type Received struct{ Quantity int64 }

// Reserved records that a quantity is reserved for an order.
type Reserved struct {
	Order    string
	Quantity int64
}

// Rejected records that too few units were available for an order.
type Rejected struct {
	Order               string
	Quantity, Available int64
}

// Released records that a reserved quantity is available again.
type Released struct {
	Order    string
	Quantity int64
}

// Shipped records that a reserved quantity has left the warehouse.
type Shipped struct {
	Order    string
	Quantity int64
}

func (Received) stockEvent() {}
func (Reserved) stockEvent() {}
func (Rejected) stockEvent() {}
func (Released) stockEvent() {}
func (Shipped) stockEvent()  {}

// Events maps the item's event types to their stored names.
var Events = eventstore.NewCatalog(
	eventstore.TypeOf[Received]("stock.received"),
	eventstore.TypeOf[Reserved]("stock.reserved"),
	eventstore.TypeOf[Rejected]("stock.rejected"),
	eventstore.TypeOf[Released]("stock.released"),
	eventstore.TypeOf[Shipped]("stock.shipped"))

// Type defines the item aggregate. An item's ID is its SKU.
var Type = aggregate.Define("stock", Item.Evolve, Events,
	aggregate.Refuses("quantity", ErrQuantity),
	aggregate.Refuses("reserved", ErrReserved),
	aggregate.Refuses("not-reserved", ErrNotReserved))

// Item is the state that commands decide on.
type Item struct {
	Received  int64 // running total
	Available int64
	Shipped   int64 // running total
	// Reserved holds the reserved quantity by order ID.
	Reserved map[string]int64
}

// Evolve applies one event to the state.
func (i Item) Evolve(e Event) Item {
	switch e := e.(type) {
	case Received:
		i.Received += e.Quantity
		i.Available += e.Quantity
	case Reserved:
		if i.Reserved == nil {
			i.Reserved = make(map[string]int64)
		}
		i.Reserved[e.Order] = e.Quantity
		i.Available -= e.Quantity
	case Rejected:
	case Released:
		delete(i.Reserved, e.Order)
		i.Available += e.Quantity
	case Shipped:
		delete(i.Reserved, e.Order)
		i.Shipped += e.Quantity
	}
	return i
}

// Receive adds a delivery to the stock.
type Receive struct{ Quantity int64 }

// Reserve reserves a quantity for an order.
type Reserve struct {
	SKU, Order string
	Quantity   int64
}

// Release makes the quantity that an order has reserved available again.
type Release struct {
	SKU, Order string
	Quantity   int64 `oldcode:"ignore"` // zero in a command that was stored without it
}

// TakeOut removes an order's reserved quantity from the warehouse.
type TakeOut struct{ SKU, Order string }

// The command types, with their names on the bus.
var (
	ReserveType = bus.TypeOf[Reserve]("stock.reserve")
	ReleaseType = bus.TypeOf[Release]("stock.release")
	TakeOutType = bus.TypeOf[TakeOut]("stock.take-out")
)

// Decide returns a Received event.
func (c Receive) Decide(Item) ([]Event, error) {
	if c.Quantity < 1 {
		return nil, fmt.Errorf("%w, not %d", ErrQuantity, c.Quantity)
	}
	return []Event{Received(c)}, nil
}

// Decide returns a Reserved event, or a Rejected event if too few units are available.
func (c Reserve) Decide(i Item) ([]Event, error) {
	switch {
	case c.Quantity < 1:
		return nil, fmt.Errorf("%w, not %d", ErrQuantity, c.Quantity)
	case i.Reserved[c.Order] > 0:
		return nil, fmt.Errorf("%w: %d for order %s", ErrReserved, i.Reserved[c.Order], c.Order)
	case c.Quantity > i.Available:
		return []Event{Rejected{Order: c.Order, Quantity: c.Quantity, Available: i.Available}}, nil
	}
	return []Event{Reserved{Order: c.Order, Quantity: c.Quantity}}, nil
}

// Decide returns a Released event. It is a plain credit: a saga undoes each reservation once, and only if it was made.
func (c Release) Decide(i Item) ([]Event, error) {
	return []Event{Released{Order: c.Order, Quantity: cmp.Or(c.Quantity, i.Reserved[c.Order])}}, nil
}

// Decide returns a Shipped event. Without a reservation it fails with [ErrNotReserved].
func (c TakeOut) Decide(i Item) ([]Event, error) {
	quantity, reserved := i.Reserved[c.Order]
	if !reserved {
		return nil, fmt.Errorf("%w for order %s", ErrNotReserved, c.Order)
	}
	return []Event{Shipped{Order: c.Order, Quantity: quantity}}, nil
}

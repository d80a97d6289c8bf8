package order

import (
	"errors"
	"fmt"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
)

// The errors with which an order refuses a command.
var (
	ErrInvalid   = errors.New("order: incomplete") // the account, SKU, quantity or price is missing
	ErrPlaced    = errors.New("order: already placed with different contents")
	ErrNotPlaced = errors.New("order: not placed")
	ErrNotSent   = errors.New("order: not sent")          // only a sent order can be confirmed
	ErrSent      = errors.New("order: sent already")      // a sent order cannot be cancelled or sent again
	ErrCancelled = errors.New("order: cancelled already") // a cancelled order cannot be sent or confirmed
)

// Event is a fact about an order.
//
//sumtype:decl
type Event interface{ orderEvent() }

// Placed records a customer's order.
type Placed struct {
	Account  string // the customer's account
	SKU      string // the ordered item
	Quantity int64
	Cents    int64 // the total price
	Card     string
	Country  string // the destination
}

// Sent records that the carrier has the parcel. The order can no longer be cancelled.
type Sent struct{}

// Confirmed records that all steps of the checkout have completed.
type Confirmed struct{}

// Cancelled records that the order will not be fulfilled.
type Cancelled struct{ Reason string }

// Invoiced records that the invoice was issued.
type Invoiced struct{ Number string }

// CustomerTold records that the confirmation mail was sent.
type CustomerTold struct{ Account string }

func (Placed) orderEvent()       {}
func (Sent) orderEvent()         {}
func (Confirmed) orderEvent()    {}
func (Cancelled) orderEvent()    {}
func (Invoiced) orderEvent()     {}
func (CustomerTold) orderEvent() {}

// Events maps the order's event types to their stored names.
var Events = eventstore.NewCatalog(
	eventstore.TypeOf[Placed]("order.placed"),
	eventstore.TypeOf[Sent]("order.sent"),
	eventstore.TypeOf[Confirmed]("order.confirmed"),
	eventstore.TypeOf[Cancelled]("order.cancelled"),
	eventstore.TypeOf[Invoiced]("order.invoiced"),
	eventstore.TypeOf[CustomerTold]("order.customer-told"))

// Type defines the order aggregate.
var Type = aggregate.Define("order", Order.Evolve, Events,
	aggregate.Refuses("incomplete", ErrInvalid),
	aggregate.Refuses("other-contents", ErrPlaced),
	aggregate.Refuses("not-placed", ErrNotPlaced),
	aggregate.Refuses("not-sent", ErrNotSent),
	aggregate.Refuses("sent", ErrSent),
	aggregate.Refuses("cancelled", ErrCancelled))

// Status is the stage that an order has reached.
type Status string

// The statuses of an order. An order that was never placed has the empty status.
const (
	StatusOpen      Status = "open"
	StatusSent      Status = "sent"
	StatusConfirmed Status = "confirmed"
	StatusCancelled Status = "cancelled"
)

// Order is the state that commands decide on.
type Order struct {
	Placed
	Status   Status
	Reason   string // the cancellation reason
	Invoices int
	Mails    int
}

// Evolve applies one event to the state.
func (o Order) Evolve(e Event) Order {
	switch e := e.(type) {
	case Placed:
		o.Placed, o.Status = e, StatusOpen
	case Sent:
		o.Status = StatusSent
	case Confirmed:
		o.Status = StatusConfirmed
	case Cancelled:
		o.Status, o.Reason = StatusCancelled, e.Reason
	case Invoiced:
		o.Invoices++
	case CustomerTold:
		o.Mails++
	}
	return o
}

// Place creates an order.
type Place Placed

// Decide places the order. Repeating the command with the same contents succeeds without an event.
func (c Place) Decide(o Order) ([]Event, error) {
	switch {
	case c.Account == "" || c.SKU == "" || c.Quantity < 1 || c.Cents < 1:
		return nil, fmt.Errorf("%w: account %q, item %q, quantity %d, price %d: account and item must not be empty, and quantity and price must be at least 1",
			ErrInvalid, c.Account, c.SKU, c.Quantity, c.Cents)
	case o.Status == "":
		return []Event{Placed(c)}, nil
	case o.Placed != Placed(c):
		return nil, fmt.Errorf("%w: use a new order ID", ErrPlaced)
	}
	return nil, nil
}

package order

import (
	"errors"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
)

// The errors with which an order refuses a command.
var (
	ErrInvalid   = errors.New("order: incomplete") // the account, SKU, quantity or price is missing
	ErrPlaced    = errors.New("order: already placed with different contents")
	ErrNotPlaced = errors.New("order: not placed")
	ErrNotSent   = errors.New("order: not sent")                         // only a sent order can be confirmed
	ErrSent      = errors.New("order: sent already")                     // a sent order cannot be cancelled or sent again
	ErrCancelled = errors.New("order: cancelled already")                // a cancelled order cannot be sent or confirmed
	ErrWithdrawn = errors.New("order: the customer has asked to cancel") // such an order cannot be sent
	ErrTooLarge  = errors.New("order: basket too large")
	ErrNoReview  = errors.New("order: needs no review")
	ErrReviewed  = errors.New("order: reviewed already with the opposite verdict")
)

// Event is a fact about an order.
//
//sumtype:decl
type Event interface{ orderEvent() }

// Submitted records a customer's order.
type Submitted struct {
	Basket Basket // has one line per SKU
	Grace  time.Duration
}

// Approved records that a reviewer accepts the order.
type Approved struct{ Reviewer string }

// Rejected records that a reviewer does not accept the order.
type Rejected struct{ Reviewer string }

// CancellationRequested records that the customer no longer wants the order.
type CancellationRequested struct{}

// CancellationRefused records that the customer was told that the request came too late.
type CancellationRefused struct{}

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

func (Submitted) orderEvent()             {}
func (Approved) orderEvent()              {}
func (Rejected) orderEvent()              {}
func (CancellationRequested) orderEvent() {}
func (CancellationRefused) orderEvent()   {}
func (Sent) orderEvent()                  {}
func (Confirmed) orderEvent()             {}
func (Cancelled) orderEvent()             {}
func (Invoiced) orderEvent()              {}
func (CustomerTold) orderEvent()          {}

// Events maps the order's event types to their stored names.
var Events = eventstore.NewCatalog(
	eventstore.TypeOf[Submitted]("order.submitted"),
	eventstore.TypeOf[Approved]("order.approved"),
	eventstore.TypeOf[Rejected]("order.rejected"),
	eventstore.TypeOf[CancellationRequested]("order.cancellation-requested"),
	eventstore.TypeOf[CancellationRefused]("order.cancellation-refused"),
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
	aggregate.Refuses("cancelled", ErrCancelled),
	aggregate.Refuses("withdrawn", ErrWithdrawn),
	aggregate.Refuses("too-large", ErrTooLarge),
	aggregate.Refuses("no-review", ErrNoReview),
	aggregate.Refuses("reviewed", ErrReviewed))

// Status is the stage that an order has reached.
type Status string

// The statuses of an order. An order that was never placed has the empty status.
const (
	StatusOpen      Status = "open"
	StatusSent      Status = "sent"
	StatusConfirmed Status = "confirmed"
	StatusCancelled Status = "cancelled"
)

// Verdict is the result of a review.
type Verdict string

// The verdicts. An order that nobody has reviewed has the empty verdict.
const (
	VerdictApproved Verdict = "approved"
	VerdictRejected Verdict = "rejected"
)

// Order is the state that commands decide on.
type Order struct {
	Basket   Basket
	Status   Status
	Reason   string // the cancellation reason
	Invoice  string // the number of the latest invoice
	Invoices int
	Mails    int

	Verdict               Verdict
	CancellationRequested bool
	CancellationRefusals  int
}

// Evolve applies one event to the state.
func (o Order) Evolve(e Event) Order {
	switch e := e.(type) {
	case Submitted:
		o.Basket, o.Status = e.Basket, StatusOpen
	case Approved:
		o.Verdict = VerdictApproved
	case Rejected:
		o.Verdict = VerdictRejected
	case CancellationRequested:
		o.CancellationRequested = true
	case CancellationRefused:
		o.CancellationRefusals++
	case Sent:
		o.Status = StatusSent
	case Confirmed:
		o.Status = StatusConfirmed
	case Cancelled:
		o.Status, o.Reason = StatusCancelled, e.Reason
	case Invoiced:
		o.Invoices++
		o.Invoice = e.Number
	case CustomerTold:
		o.Mails++
	}
	return o
}

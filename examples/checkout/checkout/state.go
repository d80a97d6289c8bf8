package checkout

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/payment"
	"github.com/daybook-go/daybook/examples/checkout/shipping"
	"github.com/daybook-go/daybook/examples/checkout/stock"
	"github.com/daybook-go/daybook/saga"
)

// The reasons for which an order is cancelled.
const (
	OutOfStock  = "out of stock"
	NotAccepted = "not accepted by a seller"
	Rejected    = "rejected in review"
	NotReviewed = "not reviewed in time"
	Declined    = "card declined"
	NoAnswer    = "no answer about the payment"
	NoCarrier   = "no carrier"
	Withdrawn   = "by the customer"
)

// Order is the stored state of one order's saga.
type Order struct {
	ID     string
	Basket order.Basket
	Grace  time.Duration
	Review bool // the order needs an approval

	SoldOut []string // SKUs
	PaidAt  time.Time
	Invoice string // its number
	Why     string // the first reason to cancel

	Parts   map[string]Part // by seller, or order.Shop
	LeftOut []string        // keys of Parts
}

func begin(e saga.Event[order.Submitted]) Order {
	b := e.Payload.Basket
	o := Order{ID: e.Stream.ID, Basket: b, Grace: e.Payload.Grace, Review: b.NeedsReview()}
	o.Parts = o.newParts()
	return o
}

func (o Order) skus() []string {
	skus := make([]string, len(o.Basket.Lines))
	for i, line := range o.Basket.Lines {
		skus[i] = line.SKU
	}
	return skus
}

// toShip returns the lines that are charged and shipped.
func (o Order) toShip() order.Basket {
	if o.wantsAll() {
		return o.Basket
	}
	b := o.Basket.Without(o.soldOutSKUs()...)
	b.Lines = slices.DeleteFunc(b.Lines, o.isLeftOut)
	return b
}

// soldOutSKUs returns the sold-out lines of the order and of its parts, sorted.
func (o Order) soldOutSKUs() []string {
	skus := slices.Clone(o.SoldOut)
	for _, part := range o.Parts {
		skus = append(skus, part.SoldOut...)
	}
	slices.Sort(skus)
	return skus
}

func (o Order) wantsAll() bool    { return !o.Basket.Partial }
func (o Order) acceptsPart() bool { return o.Basket.Partial }
func (o Order) needsReview() bool { return o.Review }

// costsMoney is false if only free lines are left.
func (o Order) costsMoney() bool {
	_, cents := o.toShip().Total()
	return cents > 0
}

func (o Order) graceEnds() time.Time { return o.PaidAt.Add(o.Grace) }

// These methods return the target aggregate's ID and the command of each step.

func (o Order) reserve(sku string) (string, stock.Reserve) {
	return sku, stock.Reserve{SKU: sku, Order: o.ID, Quantity: o.Basket.Quantities()[sku]}
}

func (o Order) release(sku string) (string, stock.Release) {
	return sku, stock.Release{SKU: sku, Order: o.ID, Quantity: o.Basket.Quantities()[sku]}
}

func (o Order) dispatch() (string, shipping.Dispatch) {
	return o.ID, shipping.Dispatch{Order: o.ID, Items: o.toShip().Quantities(), Country: o.Basket.Country}
}

func (o Order) invoice() (string, order.Invoice)   { return o.ID, order.Invoice{Order: o.ID} }
func (o Order) mail() (string, order.TellCustomer) { return o.ID, order.TellCustomer{Order: o.ID} }
func (o Order) confirm() (string, order.Confirm)   { return o.ID, order.Confirm{Order: o.ID} }

func (o Order) tooLate() (string, order.RefuseCancellation) {
	return o.ID, order.RefuseCancellation{Order: o.ID}
}

func (o Order) cancel() (string, order.Cancel) {
	return o.ID, order.Cancel{Order: o.ID, Reason: o.reason()}
}

// reason says why the order is cancelled. Why is empty if a participant did not answer in time.
func (o Order) reason() string { return cmp.Or(o.Why, NoAnswer) }

// Explain tells the customer why an order that is being compensated is cancelled.
func (o Order) Explain() string {
	if o.Why == OutOfStock {
		return "we have run out of " + strings.Join(o.soldOutSKUs(), ", ")
	}
	return o.reason()
}

// These methods apply the answers to a step.

func (o Order) reserved(saga.Event[stock.Reserved]) Order { return o }

func (o Order) soldOut(e saga.Event[stock.Rejected]) Order {
	o.SoldOut = append(o.SoldOut, e.Stream.ID)
	return o.because(OutOfStock)
}

func (o Order) approved(saga.Event[order.Approved]) Order { return o }

func (o Order) paid(e saga.Event[payment.Taken]) Order {
	o.PaidAt = e.RecordedAt
	return o
}

func (o Order) dispatched(saga.Event[shipping.Dispatched]) Order { return o }

func (o Order) rejected(saga.Event[order.Rejected]) Order               { return o.because(Rejected) }
func (o Order) noCarrier(saga.Event[shipping.Refused]) Order            { return o.because(NoCarrier) }
func (o Order) withdrawn(saga.Event[order.CancellationRequested]) Order { return o.because(Withdrawn) }

func (o Order) invoiced(number string) Order {
	o.Invoice = number
	return o
}

// givenUp records the reasons to cancel that no event has given.
func (o Order) givenUp(c saga.Cause) Order {
	switch {
	case c.Kind != saga.CauseRefusal || c.Code == saga.CodeOperator:
		return o
	case c.Step == "review":
		return o.because(NotReviewed)
	case c.Step == "pay":
		return o.because(Declined)
	case c.Step == "ship": // the order may refuse to be sent before the saga reads the customer's request
		return o.because(Withdrawn)
	}
	return o
}

func (o Order) because(reason string) Order {
	o.Why = cmp.Or(o.Why, reason)
	return o
}

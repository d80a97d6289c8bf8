package checkout

// This file holds version 2 of the saga, whose orders have one line, and what the current version needs for such orders.

import (
	"cmp"
	"context"
	"time"

	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/payment"
	"github.com/daybook-go/daybook/examples/checkout/provider"
	"github.com/daybook-go/daybook/examples/checkout/shipping"
	"github.com/daybook-go/daybook/examples/checkout/stock"
	"github.com/daybook-go/daybook/saga"
)

// Earlier returns the definitions that finish the orders of versions 1 to 3 of the saga, with 48 hours for a review.
func Earlier(p Provider) []saga.Definition { return EarlierWithin(p, 48*time.Hour) }

// EarlierWithin is like [Earlier], but waits for a review at most reviewWithin.
func EarlierWithin(p Provider, reviewWithin time.Duration) []saga.Definition {
	return []saga.Definition{version3(p, reviewWithin), New(p), Definition, CancelUnpaid}
}

// New returns version 2 of the saga, which takes only the orders of [order.Place]. New code uses [Marketplace].
func New(p Provider) saga.Definition { return saga.Define(version2(payments{p})) }

type answersV2 = []saga.Answer[State]

func version2(p payments) saga.Process[State] {
	return saga.Process[State]{
		Name: Name, Version: 2, Events: Events,
		Start: saga.StartOn(beginV2),
		Steps: []saga.Step[State]{
			{
				Name:      "reserve-stock",
				Do:        saga.Send(State.reserve),
				Undo:      saga.Send(State.release),
				Succeeded: answersV2{saga.On(State.reserved)},
				Refused:   answersV2{saga.On(State.rejected)},
				Deadline:  5 * time.Minute,
			},
			{
				Name:      "take-payment",
				Do:        saga.Call(p.chargeOneLine, nil),
				Undo:      saga.Call(p.refundOneLine, nil),
				Succeeded: answersV2{saga.OnKey(paid, State.paid)}, // arrives by webhook
				OnRefusal: State.declined,
				Deadline:  8 * time.Minute, // errors are retried until then
			},
			{
				Name:      "hand-over",
				Do:        saga.Send(State.handOver),
				Succeeded: answersV2{saga.On(State.handedOver)},
				Refused:   answersV2{saga.On(State.noCarrier)}, // refunds, releases, cancels
				Retry:     saga.Retry{Attempts: 5},
				Pivot:     true,
			},
			{
				Name: "tell",
				Together: []saga.Step[State]{
					{Name: "invoice", Do: saga.Send(State.invoice), Succeeded: answersV2{saga.On(State.invoiced)}, Retry: saga.Retry{Forever: true}},
					{Name: "mail", Do: saga.Send(State.mail), Succeeded: answersV2{saga.On(State.mailed)}, Retry: saga.Retry{Forever: true}},
				},
			},
		},
		Completed:   saga.Send(State.confirm),
		Compensated: saga.Send(State.cancel),
	}
}

// CancelUnpaid cancels an order of [order.Place] that is neither paid nor cancelled after 15 minutes. The saga's
// deadlines are shorter, so this affects only orders that no saga is processing.
var CancelUnpaid = saga.After("cancel-unpaid", 15*time.Minute, Events,
	saga.When(func(e saga.Event[order.Placed]) (string, order.Cancel) {
		return e.Stream.ID, order.Cancel{Order: e.Stream.ID, Reason: NotPaid}
	}),
	saga.Unless(paid, byStream[order.Cancelled]()))

// beginOneLine starts the current version for an order of [order.Place], which has no review or grace period.
func beginOneLine(e saga.Event[order.Placed]) Order {
	return Order{ID: e.Stream.ID, Basket: e.Payload.Basket()}
}

func takeOutOneLine(e saga.Event[shipping.HandedOver]) (string, stock.TakeOut) {
	return e.Payload.SKU, stock.TakeOut{SKU: e.Payload.SKU, Order: e.Payload.Order}
}

func (p payments) chargeOneLine(ctx context.Context, s State, in saga.Invocation) (struct{}, error) {
	return p.charge(ctx, Order{ID: s.Order, Basket: s.Wanted.Basket()}, in)
}

func (p payments) refundOneLine(ctx context.Context, _ State, in saga.Invocation) (provider.Refund, error) {
	return p.refund(ctx, Order{}, in)
}

// State is the stored state of versions 1 and 2 of the saga.
type State struct {
	Order   string
	Wanted  order.Placed
	Receipt string
	Why     string // the cancellation reason
}

// Explain implements [Explainer].
func (s State) Explain() string { return cmp.Or(s.Why, NoAnswer) }

func beginV2(e saga.Event[order.Placed]) State { return State{Order: e.Stream.ID, Wanted: e.Payload} }

// These methods return the target aggregate's ID and the command of each step.

func (s State) reserve() (string, stock.Reserve) {
	return s.Wanted.SKU, stock.Reserve{SKU: s.Wanted.SKU, Order: s.Order, Quantity: s.Wanted.Quantity}
}

func (s State) release() (string, stock.Release) {
	return s.Wanted.SKU, stock.Release{SKU: s.Wanted.SKU, Order: s.Order}
}

func (s State) handOver() (string, shipping.HandOver) {
	return s.Order, shipping.HandOver{Order: s.Order, SKU: s.Wanted.SKU, Quantity: s.Wanted.Quantity, Country: s.Wanted.Country}
}

func (s State) invoice() (string, order.Invoice) { return s.Order, order.Invoice{Order: s.Order} }
func (s State) mail() (string, order.TellCustomer) {
	return s.Order, order.TellCustomer{Order: s.Order}
}
func (s State) confirm() (string, order.Confirm) { return s.Order, order.Confirm{Order: s.Order} }

func (s State) cancel() (string, order.Cancel) {
	// Why is empty if no event gave a reason, as after a timeout.
	return s.Order, order.Cancel{Order: s.Order, Reason: cmp.Or(s.Why, NoAnswer)}
}

// These methods apply the answers to a step.

func (s State) reserved(saga.Event[stock.Reserved]) State { return s }

func (s State) rejected(saga.Event[stock.Rejected]) State {
	s.Why = OutOfStock
	return s
}

func (s State) paid(e saga.Event[payment.Taken]) State {
	s.Receipt = e.Payload.Receipt
	return s
}

func (s State) declined(string) State {
	s.Why = Declined
	return s
}

func (s State) handedOver(saga.Event[shipping.HandedOver]) State { return s }

func (s State) noCarrier(saga.Event[shipping.Refused]) State {
	s.Why = NoCarrier
	return s
}

func (s State) invoiced(saga.Event[order.Invoiced]) State   { return s }
func (s State) mailed(saga.Event[order.CustomerTold]) State { return s }

package checkout

import (
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/payment"
	"github.com/daybook-go/daybook/examples/checkout/shipping"
	"github.com/daybook-go/daybook/examples/checkout/stock"
	"github.com/daybook-go/daybook/saga"
)

// Name is the stored name of the saga of an order.
const Name = "checkout"

// Events is the catalog of all aggregates that take part in a checkout.
var Events = eventstore.Join(order.Events, stock.Events, payment.Events, shipping.Events)

// paid and cancelled extract the order ID, which is the saga's key, from an event.
var (
	paid      = saga.KeyOf(func(e saga.Event[payment.Taken]) string { return e.Payload.Order })
	cancelled = saga.KeyOf(func(e saga.Event[order.Cancelled]) string { return e.Stream.ID })
)

// New returns the saga of an order, which charges cards through p.
func New(p Provider) saga.Definition { return saga.Define(process(payments{p})) }

// region definition

type (
	steps   = []saga.Step[State]
	answers = []saga.Answer[State]
)

func process(p payments) saga.Process[State] {
	return saga.Process[State]{
		Name: Name, Version: 2, Events: Events,
		Start: saga.StartOn(begin),
		Steps: steps{
			{
				Name:      "reserve-stock",
				Do:        saga.Send(State.reserve),
				Undo:      saga.Send(State.release),
				Succeeded: answers{saga.On(State.reserved)},
				Refused:   answers{saga.On(State.rejected)},
				Deadline:  5 * time.Minute,
			},
			{
				Name:      "take-payment",
				Do:        saga.Call(p.charge, nil),
				Undo:      saga.Call(p.refund, nil),
				Succeeded: answers{saga.OnKey(paid, State.paid)}, // arrives by webhook
				OnRefusal: State.declined,
				Deadline:  8 * time.Minute, // errors are retried until then
			},
			{
				Name:      "hand-over",
				Do:        saga.Send(State.handOver),
				Succeeded: answers{saga.On(State.handedOver)},
				Refused:   answers{saga.On(State.noCarrier)}, // refunds, releases, cancels
				Retry:     saga.Retry{Attempts: 5},
				Pivot:     true,
			},
			{
				Name: "tell",
				Together: steps{
					{Name: "invoice", Do: saga.Send(State.invoice), Succeeded: answers{saga.On(State.invoiced)}, Retry: saga.Retry{Forever: true}},
					{Name: "mail", Do: saga.Send(State.mail), Succeeded: answers{saga.On(State.mailed)}, Retry: saga.Retry{Forever: true}},
				},
			},
		},
		Completed:   saga.Send(State.confirm),
		Compensated: saga.Send(State.cancel),
	}
}

// endregion

// CancelUnpaid cancels an order that is neither paid nor cancelled after 15 minutes. The saga's deadlines are shorter,
// so this affects only orders that no saga is processing.
var CancelUnpaid = saga.After("cancel-unpaid", 15*time.Minute, Events,
	saga.When(func(e saga.Event[order.Placed]) (string, order.Cancel) {
		return e.Stream.ID, order.Cancel{Order: e.Stream.ID, Reason: NotPaid}
	}),
	saga.Unless(paid, cancelled))

// TakeOut removes the items of a handed-over parcel from stock. It is a reactor and not a step, because the saga does
// not wait for it.
var TakeOut = saga.NewReactor("take-out", Events,
	saga.When(func(e saga.Event[shipping.HandedOver]) (string, stock.TakeOut) {
		return e.Payload.SKU, stock.TakeOut{SKU: e.Payload.SKU, Order: e.Payload.Order}
	}))

// Sagas returns the definitions to pass to App.Sagas. They include version 1, which finishes the orders that it began.
func Sagas(p Provider) []saga.Definition {
	return []saga.Definition{New(p), Definition, CancelUnpaid, TakeOut}
}

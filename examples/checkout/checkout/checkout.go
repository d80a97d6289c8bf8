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

// Events is the catalog of all aggregates that take part in a checkout.
var Events = eventstore.Join(order.Events, stock.Events, payment.Events, shipping.Events)

// paid and cancelled extract the order ID, which is the saga's key, from an event. If the event also has a command's ID
// as its causation ID, as the shop's payment events do, that ID takes precedence. A late webhook for a refunded charge
// is therefore not attributed to the next attempt.
var (
	paid      = saga.KeyOf(func(e saga.Event[payment.Taken]) string { return e.Payload.Order })
	cancelled = saga.KeyOf(func(e saga.Event[order.Cancelled]) string { return e.Stream.ID })
)

// region definition

type (
	steps   = []saga.Step[State]
	answers = []saga.Answer[State]
)

// Definition is the saga of an order.
var Definition = saga.Define(saga.Process[State]{
	Name: "checkout", Version: 1, Events: Events,
	Start: saga.StartOn(begin),
	Steps: steps{
		{
			Name:      "reserve-stock",
			Send:      saga.Send(State.reserve),
			Undo:      saga.Send(State.release),
			Succeeded: answers{saga.On(State.reserved)},
			Refused:   answers{saga.On(State.rejected)},
			Deadline:  5 * time.Minute,
		},
		{
			Name:      "take-payment",
			Send:      saga.Send(State.pay),
			Undo:      saga.Send(State.refund),
			Succeeded: answers{saga.OnKey(paid, State.paid)}, // arrives by webhook
			Refused:   answers{saga.On(State.declined)},
			Failed:    answers{saga.On(State.postponed)}, // may work next time
			Deadline:  8 * time.Minute,
			Retry:     saga.Retry{Attempts: 3, Base: time.Second, Cap: time.Minute},
		},
		{
			Name:      "hand-over",
			Send:      saga.Send(State.handOver),
			Succeeded: answers{saga.On(State.handedOver)},
			Refused:   answers{saga.On(State.noCarrier)}, // refunds, releases, cancels
			Retry:     saga.Retry{Attempts: 5},
			Pivot:     true,
		},
		{
			Name: "tell",
			Together: steps{
				{Name: "invoice", Send: saga.Send(State.invoice), Succeeded: answers{saga.On(State.invoiced)}, Retry: saga.Retry{Forever: true}},
				{Name: "mail", Send: saga.Send(State.mail), Succeeded: answers{saga.On(State.mailed)}, Retry: saga.Retry{Forever: true}},
			},
		},
	},
	Completed:   saga.Send(State.confirm),
	Compensated: saga.Send(State.cancel),
})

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

// All returns the definitions to pass to App.Sagas or [saga.NewManager].
func All() []saga.Definition { return []saga.Definition{Definition, CancelUnpaid, TakeOut} }

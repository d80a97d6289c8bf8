package checkout

import (
	"maps"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/payment"
	"github.com/daybook-go/daybook/examples/checkout/seller"
	"github.com/daybook-go/daybook/examples/checkout/shipping"
	"github.com/daybook-go/daybook/examples/checkout/stock"
	"github.com/daybook-go/daybook/saga"
)

// Name is the stored name of the saga of an order.
const Name = "checkout"

// Events is the catalog of all aggregates that take part in a checkout.
var Events = eventstore.Join(order.Events, stock.Events, payment.Events, shipping.Events, seller.Events)

// An order that the aggregate accepts must fit the step that reserves its lines. Otherwise this does not compile.
const _ uint = saga.MaxItems - order.MaxLines

// The saga's key is the order ID. These keys find it in events that no command of the saga causes.
var (
	paid      = saga.KeyOf(func(e saga.Event[payment.Taken]) string { return e.Payload.Order }).Earlier(saga.CountEarlier)
	approved  = byStream[order.Approved]()
	rejected  = byStream[order.Rejected]()
	withdrawn = byStream[order.CancellationRequested]().Earlier(saga.CountEarlier)
)

func byStream[E any]() saga.Key[E] {
	return saga.KeyOf(func(e saga.Event[E]) string { return e.Stream.ID })
}

type (
	steps   = []saga.Step[Order]
	answers = []saga.Answer[Order]
)

// region definition

// Marketplace returns the saga of an order. It charges cards through p. A seller and a reviewer each have the given time
// for their answers.
func Marketplace(p Provider, within time.Duration) saga.Process[Order] {
	return saga.Process[Order]{
		Name: Name, Version: 5, Events: Events,
		Start:         saga.StartOn(begin),
		CancelOn:      answers{saga.OnKey(withdrawn, Order.withdrawn)},
		CancelRefused: saga.Send(Order.tooLate),
		Steps: steps{{
			Name: "reserve", If: Order.wantsAll, Each: Order.skus, Deadline: 5 * time.Minute,
			Do:        saga.SendEach(Order.reserve),
			Undo:      saga.SendEach(Order.release),
			Succeeded: answers{saga.On(Order.reserved)},
			Refused:   answers{saga.On(Order.soldOut)},
		}, {
			Name: "seller", Each: Order.partKeys, Optional: true,
			Do:            saga.Child(partsOf, fulfil(within)),
			OnItemRefusal: Order.leaveOutPart,
		}, {
			Name: "all-or-nothing", If: Order.isIncomplete,
			Do:            saga.Call(refuseIncomplete, nil),
			NothingToUndo: "only refuses",
		}, {
			Name: "review", If: Order.needsReview, Deadline: within,
			Do:            saga.Wait[Order](),
			Earlier:       saga.IgnoreEarlier,
			Succeeded:     answers{saga.OnKey(approved, Order.approved)},
			Refused:       answers{saga.OnKey(rejected, Order.rejected)},
			NothingToUndo: "only waits",
		}, {
			Name: "pay", If: Order.costsMoney, Deadline: 8 * time.Minute, // errors are retried until then
			Do:        saga.Call(payments{p}.charge, nil),
			Undo:      saga.Call(payments{p}.refund, nil),
			Succeeded: answers{saga.OnKey(paid, Order.paid)}, // arrives by webhook
		}, {
			Name: "grace", Do: saga.Until(Order.graceEnds),
		}, {
			Name: "ship", Pivot: true, Retry: saga.Retry{Attempts: 5},
			Do:        saga.Send(Order.dispatch),
			Succeeded: answers{saga.On(Order.dispatched)},
			Refused:   answers{saga.On(Order.noCarrier)},
		}, {
			Name: "tell", Together: steps{
				{Name: "invoice", Do: saga.Send(Order.invoice).Then(Order.invoiced), Retry: saga.Retry{Forever: true}},
				{Name: "mail", Do: saga.Send(Order.mail), Retry: saga.Retry{Forever: true}},
			},
		}},
		Completed:      saga.Send(Order.confirm),
		OnCompensation: Order.givenUp,
		Compensated:    saga.Send(Order.cancel),
	}
}

// endregion

// TakeOut removes the items of a dispatched parcel from stock. It is a reactor and not a step, because the saga does
// not wait for it.
var TakeOut = saga.NewReactor("take-out", Events, saga.WhenEach(TakeOutParcel))

// TakeOutParcel sends the commands of [TakeOut].
func TakeOutParcel(e saga.Event[shipping.Dispatched], send func(to string, command any)) {
	for _, sku := range slices.Sorted(maps.Keys(e.Payload.Items)) { // a command's ID depends on its position
		send(sku, stock.TakeOut{SKU: sku, Order: e.Payload.Order})
	}
}

// Sagas returns the definitions to pass to App.Sagas, with 48 hours for a seller and for a review.
func Sagas(p Provider) []saga.Definition {
	return []saga.Definition{saga.Define(Marketplace(p, 48*time.Hour)), TakeOut}
}

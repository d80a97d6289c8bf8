package checkout

import (
	"slices"
	"time"

	"github.com/daybook-go/daybook/examples/checkout/stock"
	"github.com/daybook-go/daybook/saga"
)

// Process returns version 4 of the saga, which takes every line as the shop's own. It charges cards through p, and waits
// for a review at most reviewWithin. New code uses [Marketplace].
func Process(p Provider, reviewWithin time.Duration) saga.Process[Order] {
	process := Marketplace(p, reviewWithin)
	process.Version = 4
	process.Start = saga.StartOnAny(saga.StartOn(begin), saga.StartOn(beginOneLine))
	process.Steps = slices.Replace(process.Steps, 1, 3, saga.Step[Order]{ // in place of "seller" and "all-or-nothing"
		Name: "reserve-some", If: Order.acceptsPart, Each: Order.skus, Optional: true, Deadline: 5 * time.Minute,
		Do:            saga.SendEach(Order.reserve),
		Undo:          saga.SendEach(Order.release),
		Succeeded:     answers{saga.On(Order.reserved)},
		Refused:       answers{saga.On(Order.unavailable)},
		OnItemRefusal: Order.leaveOut,
	})
	return process
}

func (o Order) unavailable(e saga.Event[stock.Rejected]) Order { return o.leaveOut(e.Stream.ID, "") }

// leaveOut drops a line of a partial order. The saga compensates if none is left.
func (o Order) leaveOut(sku, _ string) Order {
	o.SoldOut = append(o.SoldOut, sku)
	if len(o.toShip().Lines) == 0 {
		return o.because(OutOfStock)
	}
	return o
}

package main

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/checkout/basket"
	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/payment"
	"github.com/daybook-go/daybook/examples/checkout/seller"
	"github.com/daybook-go/daybook/examples/checkout/stock"
)

// milestone is closed when an order has reached it.
type milestone chan struct{}

func (m milestone) reach() {
	if !isClosed(m) {
		close(m)
	}
}

// milestones is the progress of one order, as the log shows it.
type milestones struct {
	submitted, reserving, reserved, paid, sent, ended milestone

	offered, withdrawn map[string]milestone // by seller

	unreserved int // lines
}

// watcher follows the log, so that the simulated people can act at chosen moments.
type watcher struct {
	orders map[string]*milestones // by order ID
	open   int                    // orders that have not ended
}

func newWatcher(ids []string, orders []basket.Order) *watcher {
	w := &watcher{orders: map[string]*milestones{}, open: len(ids)}
	for i, id := range ids {
		w.orders[id] = &milestones{
			submitted: make(milestone), reserving: make(milestone), reserved: make(milestone),
			paid: make(milestone), sent: make(milestone), ended: make(milestone),
			unreserved: len(orders[i].Basket.Lines),
			offered:    milestonesOf(orders[i].Basket.Sellers()), withdrawn: milestonesOf(orders[i].Basket.Sellers()),
		}
	}
	return w
}

func milestonesOf(sellers []string) map[string]milestone {
	m := map[string]milestone{}
	for _, name := range sellers {
		m[name] = make(milestone)
	}
	return m
}

// run returns when all orders have ended.
func (w *watcher) run(ctx context.Context, log eventstore.AllReader) error {
	tick := time.NewTicker(reaction)
	defer tick.Stop()
	var position eventstore.Position
	for w.open > 0 {
		for recorded, err := range log.ReadAll(ctx, position, eventstore.Filter{Types: checkout.Events.Types()}) {
			if err != nil {
				return err
			}
			event, err := checkout.Events.Decode(recorded)
			if err != nil {
				return err
			}
			w.see(recorded.Stream.ID, event)
			position = recorded.Position
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func (w *watcher) see(id string, event any) {
	switch e := event.(type) {
	case stock.Reserved:
		id = e.Order
	case seller.Offered:
		id = e.Order
	case seller.Withdrawn:
		id = e.Order
	}
	m := w.orders[id]
	if m == nil { // an order of an earlier run
		return
	}
	switch e := event.(type) {
	case order.Submitted:
		m.submitted.reach()
	case stock.Reserved:
		m.reserving.reach()
		m.unreserved--
		if m.unreserved == 0 {
			m.reserved.reach()
		}
	case seller.Offered:
		m.offered[e.Seller].reach()
	case seller.Withdrawn:
		m.withdrawn[e.Seller].reach()
	case payment.Taken:
		m.paid.reach()
	case order.Sent:
		m.sent.reach()
	case order.Confirmed, order.Cancelled:
		m.ended.reach()
		w.open--
	}
}

package audit

import (
	"strings"

	"github.com/daybook-go/daybook/examples/checkout/order"
)

// Totals holds the sums over all orders, items and payments.
type Totals struct {
	Received, Available, Reserved, Shipped int64 // items
	Taken                                  int64 // cents that webhooks have reported
	Confirmed                              int64 // cents of confirmed orders
}

// Totals sums the stock and money of all aggregates.
func (b *Books) Totals() (t Totals) {
	for _, i := range b.Items {
		t.Received += i.Received
		t.Available += i.Available
		t.Shipped += i.Shipped
	}
	t.Reserved = b.Reserved()
	for _, p := range b.Payments {
		for _, cents := range p.Taken {
			t.Taken += cents
		}
	}
	for id, o := range b.Orders {
		if o.Status == order.StatusConfirmed {
			_, cents := b.due(id).Total()
			t.Confirmed += cents
		}
	}
	return t
}

// Outcome sums the orders that finished in the same way.
type Outcome struct {
	Orders, Items int
	Cents         int64
}

// Outcomes sums the finished orders whose IDs begin with prefix. The key is the cancellation reason, or "" for
// confirmed orders.
func (b *Books) Outcomes(prefix string) map[string]Outcome {
	outcomes := map[string]Outcome{}
	for id, o := range b.Orders {
		if !strings.HasPrefix(id, prefix) || o.Status != order.StatusConfirmed && o.Status != order.StatusCancelled {
			continue
		}
		quantity, cents := b.due(id).Total()
		sum := outcomes[o.Reason]
		sum.Orders++
		sum.Items += int(quantity)
		sum.Cents += cents
		outcomes[o.Reason] = sum
	}
	return outcomes
}

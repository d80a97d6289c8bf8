package audit

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/checkout/basket"
	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/payment"
	"github.com/daybook-go/daybook/examples/checkout/provider"
	"github.com/daybook-go/daybook/examples/checkout/shipping"
	"github.com/daybook-go/daybook/examples/checkout/stock"
)

// Books holds the state of every aggregate, by ID.
type Books struct {
	Orders    map[string]order.Order
	Items     map[string]stock.Item
	Payments  map[string]payment.Payment
	Shipments map[string]shipping.Parcel
	// Sent is the quantity that has left the warehouse, by order ID.
	Sent map[string]int64
}

// Read builds the state of every aggregate from the log. It fails if the store does, or if an event cannot be decoded.
func Read(ctx context.Context, log eventstore.AllReader) (*Books, error) {
	b := &Books{
		Orders: map[string]order.Order{}, Items: map[string]stock.Item{}, Payments: map[string]payment.Payment{},
		Shipments: map[string]shipping.Parcel{}, Sent: map[string]int64{},
	}
	for recorded, err := range log.ReadAll(ctx, eventstore.Position{}, eventstore.Filter{Types: checkout.Events.Types()}) {
		if err != nil {
			return nil, fmt.Errorf("audit: read: %w", err)
		}
		event, err := checkout.Events.Decode(recorded)
		if err != nil {
			return nil, fmt.Errorf("audit: read: %w", err)
		}
		switch id := recorded.Stream.ID; e := event.(type) {
		case order.Event:
			b.Orders[id] = b.Orders[id].Evolve(e)
		case stock.Event:
			b.Items[id] = b.Items[id].Evolve(e)
			if shipped, ok := e.(stock.Shipped); ok {
				b.Sent[shipped.Order] += shipped.Quantity
			}
		case payment.Event:
			b.Payments[id] = b.Payments[id].Evolve(e)
		case shipping.Event:
			b.Shipments[id] = b.Shipments[id].Evolve(e)
		}
	}
	return b, nil
}

// Open returns the number of orders that are neither confirmed nor cancelled.
func (b *Books) Open() (n int) {
	for _, o := range b.Orders {
		if o.Status == order.StatusOpen || o.Status == order.StatusSent {
			n++
		}
	}
	return n
}

// Surprises describes each order whose outcome differs from [basket.Expect]. It checks only the orders whose IDs begin
// with prefix.
func (b *Books) Surprises(prefix string) []string {
	f := &faults{}
	for _, id := range slices.Sorted(maps.Keys(b.Orders)) {
		if o := b.Orders[id]; strings.HasPrefix(id, prefix) && o.Reason != basket.Expect(o.Placed) {
			want := "confirmed"
			if reason := basket.Expect(o.Placed); reason != "" {
				want = fmt.Sprintf("cancelled %q", reason)
			}
			f.add("order %s is %s %q, want %s", id, o.Status, o.Reason, want)
		}
	}
	return f.texts
}

// Reserved returns the total quantity that is reserved.
func (b *Books) Reserved() (n int64) {
	for _, i := range b.Items {
		for _, quantity := range i.Reserved {
			n += quantity
		}
	}
	return n
}

// Faults describes each inconsistency among the aggregates, or between them and the provider's bookings. Call it when
// all orders have finished: open orders and reservations count as faults.
func (b *Books) Faults(bookings []provider.Booking) []string {
	f := &faults{}
	b.checkItems(f)
	held := map[string]int64{} // by order
	for _, booking := range bookings {
		held[booking.Order] += booking.Cents - booking.Refunded
	}
	for _, id := range slices.Sorted(maps.Keys(b.Orders)) {
		b.checkOrder(f, id, b.Orders[id], held[id])
	}
	b.checkCharges(f, bookings)
	b.checkOrphans(f)
	return f.texts
}

type faults struct{ texts []string }

func (f *faults) add(format string, args ...any) {
	f.texts = append(f.texts, fmt.Sprintf(format, args...))
}

func (f *faults) checkEqual(label string, got, want int64) {
	if got != want {
		f.add("%s: got %d, want %d", label, got, want)
	}
}

func (b *Books) checkItems(f *faults) {
	for _, sku := range slices.Sorted(maps.Keys(b.Items)) {
		i := b.Items[sku]
		var reserved int64
		for _, quantity := range i.Reserved {
			reserved += quantity
		}
		f.checkEqual("item "+sku+": available, reserved and shipped", i.Available+reserved+i.Shipped, i.Received)
		f.checkEqual("item "+sku+": reserved", reserved, 0)
		if i.Available < 0 {
			f.add("item %s: available is %d", sku, i.Available)
		}
	}
}

// checkOrder checks that a confirmed order was paid, shipped, invoiced and mailed once, and that a cancelled order has
// no remaining effect. held is the money that the provider holds for the order.
func (b *Books) checkOrder(f *faults, id string, o order.Order, held int64) {
	name := "order " + id
	if o.Status != order.StatusConfirmed && o.Status != order.StatusCancelled {
		f.add("%s is %s", name, o.Status)
		return
	}
	var wantCount, cents, quantity int64
	if o.Status == order.StatusConfirmed {
		wantCount, cents, quantity = 1, o.Cents, o.Quantity
	}
	parcel := b.Shipments[id].HandedOver
	var parcels int64
	if parcel != nil {
		parcels = 1
		if parcel.SKU != o.SKU || parcel.Quantity != o.Quantity {
			f.add("%s: the parcel has %d %s, want %d %s", name, parcel.Quantity, parcel.SKU, o.Quantity, o.SKU)
		}
	}
	f.checkEqual(name+": parcels", parcels, wantCount)
	f.checkEqual(name+": items shipped", b.Sent[id], quantity)
	f.checkEqual(name+": invoices", int64(o.Invoices), wantCount)
	f.checkEqual(name+": mails", int64(o.Mails), wantCount)
	f.checkEqual(name+": cents held by the provider", held, cents)
}

// checkCharges compares the webhooks that the shop has recorded with the provider's bookings.
func (b *Books) checkCharges(f *faults, bookings []provider.Booking) {
	known := map[string]bool{}
	for _, booking := range bookings {
		known[booking.Charge] = true
		c := b.Payments[booking.Order].Charges[booking.Charge]
		name := fmt.Sprintf("order %s: charge %s", booking.Order, booking.Charge)
		f.checkEqual(name+": cents taken in the shop's records", c.Taken, booking.Cents)
	}
	for _, id := range slices.Sorted(maps.Keys(b.Payments)) {
		for _, charge := range slices.Sorted(maps.Keys(b.Payments[id].Charges)) {
			if !known[charge] {
				f.add("order %s: the provider has no charge %s", id, charge)
			}
		}
	}
}

// checkOrphans finds payments, parcels and shipped items whose order was never placed.
func (b *Books) checkOrphans(f *faults) {
	checkPlaced := func(kind string, ids []string) {
		slices.Sort(ids)
		for _, id := range ids {
			if b.Orders[id].Status == "" {
				f.add("order %s was never placed, but has %s", id, kind)
			}
		}
	}
	checkPlaced("a payment", slices.Collect(maps.Keys(b.Payments)))
	checkPlaced("a parcel", slices.Collect(maps.Keys(b.Shipments)))
	checkPlaced("items", slices.Collect(maps.Keys(b.Sent)))
}

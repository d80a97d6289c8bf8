package audit

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/payment"
	"github.com/daybook-go/daybook/examples/checkout/provider"
	"github.com/daybook-go/daybook/examples/checkout/seller"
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
	// ReviewWithin is the saga's deadline for a review and for a seller. Set it, so that [Books.Surprises] can tell a
	// late answer from a lost one.
	ReviewWithin time.Duration

	trails map[string]trail // by order ID
	parts  map[string]part  // by seller.Ref.ID
}

// Read builds the state of every aggregate from the log. It fails if the store does, or if an event cannot be decoded.
func Read(ctx context.Context, log eventstore.AllReader) (*Books, error) {
	b := &Books{
		Orders: map[string]order.Order{}, Items: map[string]stock.Item{}, Payments: map[string]payment.Payment{},
		Shipments: map[string]shipping.Parcel{}, Sent: map[string]int64{}, trails: map[string]trail{}, parts: map[string]part{},
	}
	for recorded, err := range log.ReadAll(ctx, eventstore.Position{}, eventstore.Filter{Types: checkout.Events.Types()}) {
		if err != nil {
			return nil, fmt.Errorf("audit: read: %w", err)
		}
		event, err := checkout.Events.Decode(recorded)
		if err != nil {
			return nil, fmt.Errorf("audit: read: %w", err)
		}
		b.follow(recorded, event)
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
		case seller.Event:
			b.followSeller(recorded, e)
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

// Unanswered returns the number of confirmed orders whose customer has asked to cancel, and has no answer yet.
func (b *Books) Unanswered() (n int) {
	for _, o := range b.Orders {
		if o.Status == order.StatusConfirmed && o.CancellationRequested && o.CancellationRefusals == 0 {
			n++
		}
	}
	return n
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
	b.checkShipped(f)
	held := map[string]int64{}    // by order
	charged := map[string]int64{} // by order, including what was refunded
	for _, booking := range bookings {
		held[booking.Order] += booking.Cents - booking.Refunded
		charged[booking.Order] += booking.Cents
	}
	for _, id := range slices.Sorted(maps.Keys(b.Orders)) {
		b.checkOrder(f, id, b.Orders[id], held[id])
		b.checkCharged(f, id, charged[id])
		b.checkCancellation(f, id)
		b.checkSellers(f, id)
	}
	b.checkCharges(f, bookings)
	for _, booking := range bookings {
		b.checkSellersCharged(f, booking.Order, booking.Cents)
	}
	b.checkOrphans(f)
	b.checkStrayParts(f)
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

// checkShipped compares the shipped quantity of each SKU with the lines of the confirmed orders.
func (b *Books) checkShipped(f *faults) {
	ordered := map[string]int64{}
	for sku := range b.Items {
		ordered[sku] = 0
	}
	for id, o := range b.Orders {
		for _, line := range b.due(id).Lines {
			if o.Status == order.StatusConfirmed {
				ordered[line.SKU] += line.Quantity
			}
		}
	}
	for _, sku := range slices.Sorted(maps.Keys(ordered)) {
		f.checkEqual("item "+sku+": shipped for confirmed orders", b.Items[sku].Shipped, ordered[sku])
	}
}

// checkCharged checks that the card of an order that lacks an item or an approval was never charged, even with a refund.
func (b *Books) checkCharged(f *faults, id string, charged int64) {
	o := b.Orders[id]
	if b.trails[id].soldOut {
		f.checkEqual("order "+id+" has a sold-out line: cents charged", charged, 0)
	}
	if o.Basket.NeedsReview() && o.Verdict != order.VerdictApproved {
		f.checkEqual("order "+id+" is not approved: cents charged", charged, 0)
	}
}

// checkCancellation checks that a request before the hand-over cancelled the order, and that a later one was refused
// exactly once. checkOrder has checked that nothing remains of a cancelled order.
func (b *Books) checkCancellation(f *faults, id string) {
	o, t := b.Orders[id], b.trails[id]
	var refusals int64
	switch {
	case t.request == afterHandOver || t.request == afterConfirmation:
		refusals = 1
	case t.request != "" && o.Status != order.StatusCancelled:
		f.add("order %s is %s, although the customer cancelled %s", id, o.Status, t.request)
	}
	f.checkEqual("order "+id+`: answers of "too late"`, int64(o.CancellationRefusals), refusals)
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
		wantCount = 1
		quantity, cents = b.due(id).Total()
	}
	parcel := b.Shipments[id].Items()
	var parcels int64
	if parcel != nil {
		parcels = 1
		if want := b.due(id).Quantities(); !maps.Equal(parcel, want) {
			f.add("%s: the parcel has %s, want %s", name, formatItems(parcel), formatItems(want))
		}
	}
	f.checkEqual(name+": parcels", parcels, wantCount)
	f.checkEqual(name+": items shipped", b.Sent[id], quantity)
	f.checkEqual(name+": invoices", int64(o.Invoices), wantCount)
	f.checkEqual(name+": mails", int64(o.Mails), wantCount)
	f.checkEqual(name+": cents held by the provider", held, cents)
}

func formatItems(quantities map[string]int64) string {
	var items []string
	for _, sku := range slices.Sorted(maps.Keys(quantities)) {
		items = append(items, fmt.Sprintf("%d %s", quantities[sku], sku))
	}
	return strings.Join(items, " + ")
}

// checkCharges compares the webhooks that the shop has recorded with the provider's bookings.
func (b *Books) checkCharges(f *faults, bookings []provider.Booking) {
	known := map[string]bool{}
	for _, booking := range bookings {
		known[booking.Charge] = true
		taken := b.Payments[booking.Order].Taken[booking.Charge]
		name := fmt.Sprintf("order %s: charge %s", booking.Order, booking.Charge)
		f.checkEqual(name+": cents taken in the shop's records", taken, booking.Cents)
	}
	for _, id := range slices.Sorted(maps.Keys(b.Payments)) {
		for _, charge := range slices.Sorted(maps.Keys(b.Payments[id].Taken)) {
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

package main_test

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/examples/checkout/audit"
	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/payment"
	"github.com/daybook-go/daybook/examples/checkout/provider"
	"github.com/daybook-go/daybook/examples/checkout/seller"
	"github.com/daybook-go/daybook/examples/checkout/shipping"
	"github.com/daybook-go/daybook/examples/checkout/stock"
)

// history holds the events of each stream and the provider's bookings.
type history struct {
	orders    map[string][]order.Event
	items     map[string][]stock.Event
	payments  map[string][]payment.Event
	shipments map[string][]shipping.Event
	parts     map[string][]seller.Event
	bookings  []provider.Booking
}

// consistentHistory returns a history without faults. Order 1 was confirmed after a second charge, and order 2 was
// cancelled.
func consistentHistory() history {
	one := order.Submitted{Basket: basketOf(order.Line{SKU: "cup", Quantity: 2, Cents: 900})}
	two := order.Submitted{Basket: basketOf(order.Line{SKU: "cup", Quantity: 1, Cents: 450})}
	two.Basket.Country = shipping.NoCarrier
	return history{
		orders: map[string][]order.Event{
			"1": {one, order.Sent{}, order.Invoiced{Number: "R-1"}, order.CustomerTold{Account: "ann"}, order.Confirmed{}},
			"2": {two, order.Cancelled{Reason: checkout.NoCarrier}},
		},
		items: map[string][]stock.Event{"cup": {
			stock.Received{Quantity: 5}, stock.Reserved{Order: "1", Quantity: 2}, stock.Reserved{Order: "2", Quantity: 1},
			stock.Shipped{Order: "1", Quantity: 2}, stock.Released{Order: "2", Quantity: 1},
		}},
		payments: map[string][]payment.Event{
			"1": {payment.Taken{Order: "1", Charge: "a", Cents: 900}, payment.Taken{Order: "1", Charge: "b", Cents: 900}},
			"2": {payment.Taken{Order: "2", Charge: "c", Cents: 450}},
		},
		shipments: map[string][]shipping.Event{
			"1": {shipping.Dispatched{Order: "1", Items: map[string]int64{"cup": 2}, Country: "DE"}},
			"2": {shipping.Refused{Order: "2"}},
		},
		bookings: []provider.Booking{
			{Charge: "a", Order: "1", Cents: 900, Refunded: 900}, {Charge: "b", Order: "1", Cents: 900}, {Charge: "c", Order: "2", Cents: 450, Refunded: 450},
		},
	}
}

func (h history) books(t *testing.T) *audit.Books {
	t.Helper()
	store := memory.New(memory.Config{})
	appendStreams(t, aggregate.NewRepository(store, order.Type), h.orders)
	appendStreams(t, aggregate.NewRepository(store, stock.Type), h.items)
	appendStreams(t, aggregate.NewRepository(store, payment.Type), h.payments)
	appendStreams(t, aggregate.NewRepository(store, shipping.Type), h.shipments)
	appendStreams(t, aggregate.NewRepository(store, seller.Type), h.parts)
	books, err := audit.Read(context.Background(), store)
	if err != nil {
		t.Fatal(err)
	}
	return books
}

func appendStreams[S, E any](t *testing.T, r *aggregate.Repository[S, E], streams map[string][]E) {
	t.Helper()
	for id, events := range streams {
		if _, err := r.Handle(t.Context(), id, func(S) ([]E, error) { return events, nil }); err != nil {
			t.Fatal(err)
		}
	}
}

func TestConsistentHistoryHasNoFaults(t *testing.T) {
	t.Parallel()
	h := consistentHistory()
	books := h.books(t)
	if faults := append(books.Faults(h.bookings), books.Surprises("")...); len(faults) > 0 {
		t.Errorf("got faults %q, want none", faults)
	}
	want := audit.Totals{Received: 5, Available: 3, Shipped: 2, Taken: 2250, Confirmed: 900}
	if got := books.Totals(); got != want {
		t.Errorf("got totals %+v, want %+v", got, want)
	}
	outcomes := books.Outcomes("")
	if len(outcomes) != 2 || outcomes[""] != (audit.Outcome{Orders: 1, Items: 2, Cents: 900}) || outcomes[checkout.NoCarrier] != (audit.Outcome{Orders: 1, Items: 1, Cents: 450}) {
		t.Errorf("got outcomes %+v, want one confirmed order and one without a carrier", outcomes)
	}
	if outcomes := books.Outcomes("2"); len(outcomes) != 1 || books.Open() != 0 || books.Reserved() != 0 {
		t.Errorf("got outcomes %+v for order 2, %d open, %d reserved; want one outcome, 0, 0", outcomes, books.Open(), books.Reserved())
	}
}

// The audit reports a difference of one cent or one item, wherever it occurs.
func TestAuditFindsEachFault(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		corrupt func(*history)
		want    string
	}{
		"provider took a cent more":      {func(h *history) { h.bookings[1].Cents++ }, "order 1: charge b: cents taken"},
		"provider refunded a cent less":  {func(h *history) { h.bookings[2].Refunded-- }, "order 2: cents held by the provider: got 1"},
		"charge unknown to the shop":     {func(h *history) { h.bookings = append(h.bookings, provider.Booking{Charge: "d", Order: "1", Cents: 1}) }, "order 1: charge d"},
		"charge unknown to the provider": {func(h *history) { h.bookings = h.bookings[:2] }, "order 2: the provider has no charge c"},
		"paid twice":                     {func(h *history) { h.bookings[0].Refunded = 0 }, "order 1: cents held by the provider: got 1800"},
		"not refunded":                   {func(h *history) { h.bookings[2].Refunded = 0 }, "order 2: cents held by the provider: got 450"},
		"shipped one less":               {func(h *history) { h.items["cup"][3] = stock.Shipped{Order: "1", Quantity: 1} }, "order 1: items shipped: got 1"},
		"item lost":                      {func(h *history) { h.items["cup"][4] = stock.Released{Order: "2"} }, "item cup: available, reserved and shipped: got 4"},
		"still reserved":                 {func(h *history) { h.items["cup"] = h.items["cup"][:4] }, "item cup: reserved: got 1"},
		"oversold":                       {func(h *history) { h.items["cup"][0] = stock.Received{Quantity: 1} }, "item cup: available is -1"},
		"shipped, though cancelled": {func(h *history) {
			h.shipments["2"] = []shipping.Event{shipping.Dispatched{Order: "2", Items: map[string]int64{"cup": 1}}}
		}, "order 2: parcels: got 1"},
		"wrong item in the parcel": {func(h *history) {
			h.shipments["1"] = []shipping.Event{shipping.Dispatched{Order: "1", Items: map[string]int64{"jar": 2}}}
		}, "the parcel has 2 jar"},
		"another SKU shipped": {func(h *history) {
			h.items["cup"][3] = stock.Released{Order: "1", Quantity: 2}
			h.items["jar"] = []stock.Event{stock.Received{Quantity: 2}, stock.Reserved{Order: "1", Quantity: 2}, stock.Shipped{Order: "1", Quantity: 2}}
		}, "item jar: shipped for confirmed orders: got 2, want 0"},
		"too late twice": {func(h *history) {
			h.orders["1"] = append(h.orders["1"], order.CancellationRequested{}, order.CancellationRefused{}, order.CancellationRefused{})
		}, `order 1: answers of "too late": got 2, want 1`},
		"too late, though cancelled": {func(h *history) {
			h.orders["2"] = append(h.orders["2"], order.CancellationRequested{}, order.CancellationRefused{})
		}, `order 2: answers of "too late": got 1, want 0`},
		"request ignored": {func(h *history) {
			h.orders["1"] = slices.Insert(h.orders["1"], 1, order.Event(order.CancellationRequested{}))
		}, "order 1 is confirmed, although the customer cancelled"},
		"two invoices":              {func(h *history) { h.orders["1"] = append(h.orders["1"], order.Invoiced{}) }, "order 1: invoices: got 2"},
		"no mail":                   {func(h *history) { h.orders["1"][3] = order.Invoiced{} }, "order 1: mails: got 0"},
		"still open":                {func(h *history) { h.orders["2"] = h.orders["2"][:1] }, "order 2 is open"},
		"never placed":              {func(h *history) { delete(h.orders, "2") }, "order 2 was never placed, but has a payment"},
		"wrong cancellation reason": {func(h *history) { h.orders["2"][1] = order.Cancelled{Reason: checkout.Declined} }, `want cancelled "no carrier"`},
		"wrongly confirmed":         {func(h *history) { h.orders["2"][1] = order.Confirmed{} }, `order 2 is confirmed ""`},
		"wrongly cancelled":         {func(h *history) { h.orders["1"][4] = order.Cancelled{Reason: checkout.Declined} }, `order 1 is cancelled "card declined"`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := consistentHistory()
			c.corrupt(&h)
			books := h.books(t)
			faults := strings.Join(append(books.Faults(h.bookings), books.Surprises("")...), "\n")
			if !strings.Contains(faults, c.want) {
				t.Errorf("%q is not among the faults:\n%s", c.want, faults)
			}
		})
	}
}

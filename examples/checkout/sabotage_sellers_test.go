package main_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/examples/checkout/audit"
	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/seller"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
	"github.com/daybook-go/daybook/saga"
)

// The saga forgets that a seller is left out, so it charges and ships that seller's lines.
func TestAuditFindsASellerThatIsWronglyCharged(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	const within = time.Millisecond
	app, p := startShop(t, func(p checkout.Provider) saga.Process[checkout.Order] {
		process := checkout.Marketplace(p, within)
		process.Steps[1].OnItemRefusal = func(o checkout.Order, _, _ string) checkout.Order { return o }
		return process
	})
	unstocked := order.Line{SKU: "lamp", Quantity: 1, Cents: 8940, Seller: vase.Seller}
	for id, b := range map[string]order.Basket{"silent": basketOf(cups, rug), "sold-out": basketOf(cups, vase, unstocked)} {
		b.Partial = true
		p.decide(t, id, order.Submit{Basket: b}.Decide)
	}
	books := waitForBooks(t, app, func(b *audit.Books) bool { return b.Open() == 0 })
	wantFaults(t, books.Faults(p.all()),
		"order silent: cents held by the provider: got 7890, want 1790",
		"order silent: the parcel has 2 cup + 1 rug, want 2 cup",
		"order silent has a seller that has not agreed: cents charged: got 7890, want at most 1790",
		"order sold-out: cents held by the provider: got 3690, want 1790")
}

func waitForBooks(t *testing.T, app *daybooktest.App, done func(*audit.Books) bool) *audit.Books {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	store, err := app.Open(ctx)
	if err != nil {
		t.Fatal(err)
	}
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for ; ; <-tick.C {
		books, err := audit.Read(ctx, store)
		if err != nil {
			t.Fatal(err)
		}
		if done(books) {
			return books
		}
	}
}

func wantFaults(t *testing.T, faults []string, wanted ...string) {
	t.Helper()
	for _, want := range wanted {
		if !slices.ContainsFunc(faults, func(fault string) bool { return strings.Contains(fault, want) }) {
			t.Errorf("%q is not among the faults:\n%s", want, strings.Join(faults, "\n"))
		}
	}
}

// historyWithSellers extends consistentHistory. The confirmed order 1 is partial: acme supplies its cups, and birch has
// accepted late. The cancelled order 2 had its cup from acme.
func historyWithSellers() history {
	h := consistentHistory()
	first := basketOf(order.Line{SKU: "cup", Quantity: 2, Cents: 900, Seller: "acme"}, rug)
	first.Partial = true
	second := h.orders["2"][0].(order.Submitted).Basket
	second.Lines[0].Seller = "acme"
	h.orders["1"][0], h.orders["2"][0] = order.Submitted{Basket: first}, order.Submitted{Basket: second}
	h.parts = map[string][]seller.Event{
		"1:acme":  {seller.Offered{}, seller.Accepted{}, seller.LabelBought{}},
		"1:birch": {seller.Offered{}, seller.Withdrawn{}, seller.Accepted{}, seller.Withdrawn{}},
		"2:acme":  {seller.Offered{}, seller.Accepted{}, seller.LabelBought{}, seller.LabelVoided{}, seller.Withdrawn{}},
	}
	return h
}

func TestAuditCountsSellers(t *testing.T) {
	t.Parallel()
	h := historyWithSellers()
	books := h.books(t)
	if faults := append(books.Faults(h.bookings), books.Surprises("")...); len(faults) > 0 {
		t.Errorf("got faults %q, want none", faults)
	}
	if got, want := books.SellerTotals(), (audit.SellerTotals{Parts: 3, Kept: 1, Undone: 1, Late: 1, Labels: 1}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestAuditFindsEachFaultOfASeller(t *testing.T) {
	t.Parallel()
	offered, accepted, withdrawn, label := seller.Offered{}, seller.Accepted{}, seller.Withdrawn{}, seller.LabelBought{}
	for name, c := range map[string]struct {
		part   string
		events []seller.Event
		want   string
	}{
		"late acceptance kept":   {"1:birch", []seller.Event{offered, withdrawn, accepted}, "order 1: seller birch was not told"},
		"silent seller not told": {"1:birch", []seller.Event{offered}, "order 1: seller birch was not told"},
		"label of a late seller": {"1:birch", []seller.Event{offered, withdrawn, accepted, label, withdrawn}, "seller birch: valid labels: got 1, want 0"},
		"left out too soon":      {"1:birch", []seller.Event{offered, withdrawn}, "seller birch is left out, but has not missed its deadline"},
		"accepted, not shipped":  {"1:birch", []seller.Event{offered, accepted, label}, "order 1: cents held by the provider: got 900, want 7000"},
		"shipped, not accepted":  {"1:acme", []seller.Event{offered, label}, "order 1: items shipped: got 2, want 0"},
		"no label":               {"1:acme", []seller.Event{offered, accepted}, "seller acme: valid labels: got 0, want 1"},
		"two labels":             {"1:acme", []seller.Event{offered, accepted, label, label}, "seller acme: valid labels: got 2, want 1"},
		"kept, though cancelled": {"2:acme", []seller.Event{offered, accepted}, "order 2: seller acme was not told"},
		"label not voided":       {"2:acme", []seller.Event{offered, accepted, label, withdrawn}, "order 2: seller acme: valid labels: got 1, want 0"},
		"charged and refunded":   {"2:acme", []seller.Event{offered, withdrawn}, "order 2 has a seller that has not agreed: cents charged: got 450"},
		"unknown seller":         {"2:birch", []seller.Event{offered}, "part 2:birch belongs to no seller"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := historyWithSellers()
			h.parts[c.part] = c.events
			books := h.books(t)
			books.ReviewWithin = time.Hour
			wantFaults(t, append(books.Faults(h.bookings), books.Surprises("")...), c.want)
		})
	}
}

package main_test

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/examples/checkout/audit"
	"github.com/daybook-go/daybook/examples/checkout/basket"
	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/payment"
	"github.com/daybook-go/daybook/examples/checkout/provider"
	"github.com/daybook-go/daybook/examples/checkout/shipping"
	"github.com/daybook-go/daybook/examples/checkout/shop"
	"github.com/daybook-go/daybook/examples/checkout/stock"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
	"github.com/daybook-go/daybook/saga"
)

// instantProvider takes every charge, and records its webhook at once.
type instantProvider struct {
	shop *shop.Shop

	mu       sync.Mutex
	bookings map[string]provider.Booking // by charge
}

func (p *instantProvider) Take(ctx context.Context, key string, c provider.Charge) error {
	p.mu.Lock()
	p.bookings[key] = provider.Booking{Charge: key, Order: c.Order, Cents: c.Cents}
	p.mu.Unlock()
	_, err := p.shop.Payments.Handle(ctx, c.Order, payment.Settle{Order: c.Order, Charge: key, Cents: c.Cents}.Decide)
	return err
}

func (p *instantProvider) Refund(_ context.Context, _, charge string) (provider.Refund, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	b, taken := p.bookings[charge]
	if taken {
		b.Refunded = b.Cents
		p.bookings[charge] = b
	}
	return provider.Refund{Charge: charge, Cents: b.Cents}, nil
}

func (p *instantProvider) all() (all []provider.Booking) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, b := range p.bookings {
		all = append(all, b)
	}
	return all
}

// startShop runs a shop with 10 of each item, and the saga that define returns.
func startShop(t *testing.T, define func(checkout.Provider) saga.Process[checkout.Order]) (*daybooktest.App, *instantProvider) {
	t.Helper()
	p := &instantProvider{bookings: map[string]provider.Booking{}}
	app := daybooktest.Start(t, daybook.Config{MaxConns: 6, Logger: slog.New(slog.DiscardHandler)}, func(app *daybook.App) {
		p.shop = shop.Register(app)
		// A sabotaged saga ships what was never reserved. The dead letter of that refusal would fail Settle.
		takeOut := saga.NewReactor("take-out", checkout.Events, saga.WhenEach(checkout.TakeOutParcel).IgnoreRefusals())
		app.Sagas(saga.Define(define(p)), takeOut)
	})
	for _, sku := range []string{cups.SKU, samovar.SKU, vase.SKU, rug.SKU} {
		if _, err := p.shop.Items.Handle(t.Context(), sku, stock.Receive{Quantity: 10}.Decide); err != nil {
			t.Fatal(err)
		}
	}
	return app, p
}

func (p *instantProvider) decide(t *testing.T, id string, decide func(order.Order) ([]order.Event, error)) {
	t.Helper()
	if _, err := p.shop.Orders.Handle(t.Context(), id, decide); err != nil {
		t.Fatal(err)
	}
}

// Each fault in the saga spoils another order. The saga itself ends every instance normally, and only the audit notices.
func TestAuditFindsASabotagedSaga(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	nothing := saga.Call(func(context.Context, checkout.Order, saga.Invocation) (struct{}, error) { return struct{}{}, nil }, nil)
	app, p := startShop(t, func(p checkout.Provider) saga.Process[checkout.Order] {
		process := checkout.Marketplace(p, time.Hour)
		reserve, review, pay := &process.Steps[0], &process.Steps[3], &process.Steps[4]
		reserve.Succeeded = append(reserve.Succeeded, reserve.Refused...)
		reserve.Refused = nil
		reserve.Undo = nothing
		process.Steps[1].Do = saga.Child(func(o *checkout.Order) *map[string]checkout.Part { return &o.Parts }, []saga.Step[checkout.Part]{{
			Name: "reserve-own", Optional: true, NothingToUndo: "is sabotaged",
			Each: func(p checkout.Part) []string { return slices.Sorted(maps.Keys(p.Items)) },
			Do: saga.SendEach(func(p checkout.Part, sku string) (string, stock.Reserve) {
				return sku, stock.Reserve{SKU: sku, Order: p.Ref.Order, Quantity: p.Items[sku]}
			}),
			OnItemRefusal: func(p checkout.Part, _, _ string) checkout.Part { return p },
		}}) // takes a sold-out line for reserved
		review.If = func(checkout.Order) bool { return false }
		pay.Undo = nothing
		process.CancelRefused = nothing
		return process
	})
	partial := basketOf(cups, order.Line{SKU: "lamp", Quantity: 1, Cents: 10})
	partial.Partial = true
	tooFar := basketOf(cups)
	tooFar.Country = shipping.NoCarrier
	for id, b := range map[string]order.Basket{
		"sold-out": basketOf(cups, order.Line{SKU: basket.SoldOut, Quantity: 1, Cents: 10}), "large": basketOf(samovar), "far": tooFar,
		"regretted": basketOf(cups), "plain": basketOf(cups), "partial": partial,
	} {
		p.decide(t, id, order.Submit{Basket: b}.Decide)
	}
	app.Settle(t)
	p.decide(t, "regretted", order.RequestCancellation{}.Decide)
	app.Settle(t)

	store, err := app.Open(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	books, err := audit.Read(t.Context(), store)
	if err != nil {
		t.Fatal(err)
	}
	faults := strings.Join(append(books.Faults(p.all()), books.Surprises("")...), "\n")
	for _, want := range []string{
		"order sold-out has a sold-out line: cents charged: got 1800, want 0",
		"item sold-out: shipped for confirmed orders: got 0, want 1",
		"order large is not approved: cents charged: got 200000, want 0",
		"order far: cents held by the provider: got 1790, want 0",
		"order partial: cents held by the provider: got 1800, want 1790",
		"item cup: reserved: got 2, want 0",
		`order regretted: answers of "too late": got 0, want 1`,
	} {
		if !strings.Contains(faults, want) {
			t.Errorf("%q is not among the faults:\n%s", want, faults)
		}
	}
	if strings.Contains(faults, "order plain") {
		t.Errorf("the audit blames the order that no fault affects:\n%s", faults)
	}
}

package main_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/shop"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
	"github.com/daybook-go/daybook/saga"
)

func TestWhereIsMyOrder(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	app, p := startShop(t, func(p checkout.Provider) saga.Process[checkout.Order] { return checkout.Marketplace(p, time.Hour) })
	check := func(answers map[string]string) {
		t.Helper()
		app.Settle(t)
		for id, want := range answers {
			if got, err := shop.WhereIs(t.Context(), app.App, id); err != nil || !strings.HasPrefix(got, want) {
				t.Errorf("order %s: got %q, %v; want %q", id, got, err, want)
			}
		}
	}
	p.decide(t, "1", order.Submit{Basket: basketOf(samovar), Grace: time.Hour}.Decide)
	p.decide(t, "2", order.Submit{Basket: basketOf(order.Line{SKU: "tray", Quantity: 1}, cups, order.Line{SKU: "jar", Quantity: 1})}.Decide)
	p.decide(t, "3", order.Submit{Basket: basketOf(cups)}.Decide)
	check(map[string]string{"1": "in review, at most until", "2": "cancelled: we have run out of jar, tray", "3": "on its way"})

	p.decide(t, "1", order.Approve{}.Decide)
	p.decide(t, "3", order.RequestCancellation{}.Decide)
	check(map[string]string{"1": "in grace, at most until", "3": "on its way; it was too late to cancel"})

	p.decide(t, "1", order.RequestCancellation{}.Decide)
	check(map[string]string{"1": "cancelled: by the customer"})

	p.decide(t, "6", order.Submit{Basket: basketOf(cups, vase)}.Decide)
	check(map[string]string{"6": "in accept, at most until"})
	if _, err := shop.WhereIs(t.Context(), app.App, "5"); !errors.Is(err, daybook.ErrNoInstance) {
		t.Errorf("unknown order: got %v, want ErrNoInstance", err)
	}
}

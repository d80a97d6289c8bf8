package main

//lint:file-ignore SA1019 This file runs version 1 of the saga.

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/provider"
	"github.com/daybook-go/daybook/examples/checkout/shop"
	"github.com/daybook-go/daybook/examples/checkout/stock"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// A run finishes an order that version 1 of the saga left at its payment. New orders use version 2.
func TestFinishesOrderOfVersion1(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newCLI(t)
	ctx, stop := context.WithTimeout(t.Context(), runTimeout)
	defer stop()
	failing := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		stop()
		w.WriteHeader(http.StatusInternalServerError)
	}))
	defer failing.Close()
	client := provider.NewClient(failing.URL, clientTimeout)
	defer client.Close()
	app := daybook.New(s.pool, daybook.Config{Strict: true, Logger: slog.New(slog.DiscardHandler)})
	defer app.Close()
	old := shop.Register(app, client)
	app.Sagas(checkout.All()...)
	if err := app.Migrate(ctx); err != nil {
		t.Fatal(err)
	}
	if _, err := old.Items.Handle(ctx, "cup", stock.Receive{Quantity: 1}.Decide); err != nil {
		t.Fatal(err)
	}
	if _, err := old.Orders.Handle(ctx, "0-0001", order.Place{Account: "ann", SKU: "cup", Quantity: 1, Cents: 895, Card: "visa", Country: "DE"}.Decide); err != nil {
		t.Fatal(err)
	}
	if err := app.Run(ctx); err != nil {
		t.Fatal(err)
	}

	r := s.mustRun(t, writeOrders(t, "bob,cup,1,895,visa,DE"))
	if want := "money  17.90 taken = 0.00 refunded + 17.90 of confirmed orders\n"; !strings.Contains(r.stdout, want) {
		t.Errorf("got\n%s\nwant the line %s", r.stdout, want)
	}
	var versions string
	const sql = "SELECT string_agg(version::text, ' ' ORDER BY key) FROM daybook.sagas WHERE saga = 'checkout'"
	if err := s.pool.QueryRow(t.Context(), sql).Scan(&versions); err != nil || versions != "1 2" {
		t.Errorf("got versions %q, %v; want 1 and 2", versions, err)
	}
}

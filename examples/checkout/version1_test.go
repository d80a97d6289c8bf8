package main

//lint:file-ignore SA1019 This file runs version 1 of the saga.

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/provider"
	"github.com/daybook-go/daybook/examples/checkout/shop"
	"github.com/daybook-go/daybook/examples/checkout/stock"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
	"github.com/daybook-go/daybook/saga"
)

// leaveOrder runs earlier versions of the saga until a new order of one line has reached its payment.
func (s cli) leaveOrder(t *testing.T, id string, earlier func(checkout.Provider) []saga.Definition) {
	t.Helper()
	ctx, stop := context.WithTimeout(t.Context(), runTimeout)
	defer stop()
	// The provider never answers. An error would use up the payment's attempts while the App shuts down.
	silent := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // the server notices a disconnection only after the end of the body
		var charge provider.Charge
		if json.Unmarshal(body, &charge) == nil && charge.Order == id {
			stop()
		}
		<-r.Context().Done()
	}))
	defer silent.Close()
	client := provider.NewClient(silent.URL, runTimeout)
	defer client.Close()
	app := daybook.New(s.pool, daybook.Config{Strict: true, Logger: slog.New(slog.DiscardHandler)})
	defer app.Close()
	old := shop.Register(app, client)
	app.Sagas(earlier(client)...)
	if err := app.Migrate(ctx); err != nil {
		t.Fatal(err)
	}
	if _, err := old.Items.Handle(ctx, "cup", stock.Receive{Quantity: 1}.Decide); err != nil {
		t.Fatal(err)
	}
	if _, err := old.Orders.Handle(ctx, id, order.Place{Account: "ann", SKU: "cup", Quantity: 1, Cents: 895, Card: "visa", Country: "DE"}.Decide); err != nil {
		t.Fatal(err)
	}
	if err := app.Run(ctx); err != nil {
		t.Fatal(err)
	}
}

// A run finishes the orders that versions 1 to 4 of the saga left at their payments. New orders use version 5.
func TestFinishesOrdersOfEarlierVersions(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	s := newCLI(t)
	s.leaveOrder(t, "0-0001", func(checkout.Provider) []saga.Definition { return checkout.All() })
	s.leaveOrder(t, "0-0002", func(p checkout.Provider) []saga.Definition { return append(checkout.All(), checkout.New(p)) })
	s.leaveOrder(t, "0-0003", func(p checkout.Provider) []saga.Definition { return append(checkout.Earlier(p), checkout.TakeOut) })
	s.leaveOrder(t, "0-0004", func(p checkout.Provider) []saga.Definition {
		return append(checkout.Earlier(p), saga.Define(checkout.Process(p, time.Hour)), checkout.TakeOut)
	})

	r := s.mustRun(t, writeOrders(t, "bob,cup,1,895,visa,DE"))
	if want := "money  44.75 taken = 0.00 refunded + 44.75 of confirmed orders\n"; !strings.Contains(r.stdout, want) {
		t.Errorf("got\n%s\nwant the line %s", r.stdout, want)
	}
	var versions string
	const sql = "SELECT string_agg(version::text, ' ' ORDER BY key) FROM daybook.sagas WHERE saga = 'checkout'"
	if err := s.pool.QueryRow(t.Context(), sql).Scan(&versions); err != nil || versions != "1 2 3 4 5" {
		t.Errorf("got versions %q, %v; want 1 to 5", versions, err)
	}
}

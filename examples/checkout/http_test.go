package main_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/provider"
	"github.com/daybook-go/daybook/examples/checkout/shipping"
	"github.com/daybook-go/daybook/examples/checkout/shop"
	"github.com/daybook-go/daybook/examples/checkout/stock"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
	"github.com/daybook-go/daybook/projection"
)

// choosyProvider declines one card.
type choosyProvider struct{ *instantProvider }

func (p choosyProvider) Take(ctx context.Context, key string, c provider.Charge) error {
	if c.Card == "declined" {
		return &provider.StatusError{Status: http.StatusPaymentRequired}
	}
	return p.instantProvider.Take(ctx, key, c)
}

var orderStatuses = projection.View[string, order.Status]{
	Name: "order_status", Version: 1, Events: order.Events,
	Folds: []projection.Fold[string, order.Status]{
		projection.On(projection.ByStream, func(order.Status, projection.Event[order.Confirmed]) order.Status { return order.StatusConfirmed }),
		projection.On(projection.ByStream, func(order.Status, projection.Event[order.Cancelled]) order.Status { return order.StatusCancelled }),
	},
}

// putOrder sends one request, and returns its status, its answer and its token.
func putOrder(ctx context.Context, server *httptest.Server, id string, b order.Basket) (status int, o shop.Outcome, token eventstore.Token, _ error) {
	body, err := json.Marshal(b)
	if err != nil {
		return 0, o, token, err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPut, server.URL+"/orders/"+id, bytes.NewReader(body))
	if err != nil {
		return 0, o, token, err
	}
	r.Header.Set(commandhttp.KeyHeader, "order-"+id)
	response, err := server.Client().Do(r)
	if err != nil {
		return 0, o, token, err
	}
	defer response.Body.Close()
	token, err = eventstore.ParseToken(response.Header.Get(commandhttp.TokenHeader))
	err = errors.Join(err, json.NewDecoder(response.Body).Decode(&o))
	return response.StatusCode, o, token, err
}

func TestCheckoutAnswersEachOrderInOneRequest(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	const orders = 500
	pool := exampletest.EmptyDatabase(t)
	app := daybook.New(pool, daybook.Config{})
	p := &instantProvider{shop: shop.Register(app), bookings: map[string]provider.Booking{}}
	app.Sagas(checkout.Sagas(choosyProvider{p})...)
	app.Project(orderStatuses)
	api, err := commandhttp.New(commandhttp.Config{Bus: app.Bus(), Caller: commandhttp.Anonymous})
	exampletest.Check(t, err)
	serve := func(patience time.Duration) *httptest.Server {
		mux := http.NewServeMux()
		mux.Handle(shop.CheckoutRoute, shop.Checkout(app, api, patience))
		server := httptest.NewServer(api.Middleware(commandhttp.Routes{SQLReads: commandhttp.NoSQL})(mux))
		t.Cleanup(server.Close)
		return server
	}
	server := serve(2 * time.Minute)

	check := func(ctx context.Context, n int) {
		id, b := strconv.Itoa(n), basketOf(cups)
		want := shop.Outcome{Status: order.StatusCancelled}
		switch n % 10 {
		case 0:
			b, want.Reason = basketOf(cups, order.Line{SKU: "jar", Quantity: 1}), "we have run out of jar"
		case 1:
			b.Card, want.Reason = "declined", checkout.Declined
		case 2:
			b.Country, want.Reason = shipping.NoCarrier, checkout.NoCarrier
		default:
			want = shop.Outcome{Status: order.StatusConfirmed, Invoice: "R-" + id}
		}
		status, got, token, err := putOrder(ctx, server, id, b)
		if err != nil || status != http.StatusOK || got != want {
			t.Errorf("order %s: got %d %+v, %v; want %+v", id, status, got, err, want)
		}
		if row, err := orderStatuses.Get(ctx, pool, id, projection.AtLeast(token)); err != nil || row != want.Status {
			t.Errorf("order %s: with the token of the response, the view shows %q, %v; want %q", id, row, err, want.Status)
		}
	}
	exampletest.Check(t, app.Migrate(t.Context()))
	exampletest.Check(t, app.Run(t.Context(), func(ctx context.Context) error {
		for _, line := range []order.Line{cups, samovar} {
			if _, err := p.shop.Items.Handle(ctx, line.SKU, stock.Receive{Quantity: orders * line.Quantity}.Decide); err != nil {
				return err
			}
		}
		var clients sync.WaitGroup
		for n := range orders {
			clients.Go(func() { check(ctx, n) })
		}
		clients.Wait()
		check(ctx, 3) // a repeated request gets the same answer

		status, got, _, err := putOrder(ctx, serve(50*time.Millisecond), "in-review", basketOf(samovar))
		if status != http.StatusAccepted || got.Status != order.StatusOpen {
			t.Errorf("got %d %+v for an order that waits for its review, want 202", status, got)
		}
		return err
	}))
}

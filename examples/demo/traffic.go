package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/checkout/basket"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/shipping"
	"github.com/daybook-go/daybook/examples/checkout/stock"
	"github.com/daybook-go/daybook/projection"
)

const (
	firstOrder    = 801
	initialOrders = 15 // placed without a delay
	refundedOrder = "803"
)

// traffic simulates the customers.
type traffic struct {
	app    *daybook.App
	pool   *pgxpool.Pool
	status projection.View[string, order.Status]
}

// run places the initial orders at once. It then places the live orders, at 0.4 to 1.6 per second.
func (t traffic) run(ctx context.Context, live uint) error {
	// The demo has no reviewer.
	orders := slices.DeleteFunc(basket.GenerateOrders(100, 1), func(o basket.Order) bool { return o.Basket.NeedsReview() })
	count := uint(len(orders))
	for sku, quantity := range basket.Stock(orders) {
		if _, err := t.app.Send(ctx, sku, stock.Receive{Quantity: quantity * int64(2+live/count)}); err != nil {
			return err
		}
	}
	for n := range initialOrders + live {
		var delay time.Duration
		if n >= initialOrders {
			delay = time.Duration(float64(time.Second) / (1 + 0.6*math.Sin(float64(n)/20)))
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(delay):
		}
		id := fmt.Sprint(firstOrder + n)
		if err := t.place(ctx, id, orders[n%count].Basket); err != nil && ctx.Err() == nil {
			fmt.Fprintf(os.Stderr, "order %s: %v\n", id, err) // the demo keeps running during a database outage
		}
	}
	fmt.Println("All orders are placed. The console stays open.")
	return nil
}

// place sends an order and reads it back, as a confirmation page would.
func (t traffic) place(ctx context.Context, id string, b order.Basket) error {
	switch id {
	case stuckOrder, deadLetterOrder:
		b.Lines, b.Card, b.Country = []order.Line{{SKU: "kettle", Quantity: 1, Cents: 4500}}, "visa", "DK"
	case refundedOrder:
		b.Lines, b.Card, b.Country = []order.Line{{SKU: "teapot", Quantity: 1, Cents: 3250}}, "visa", shipping.NoCarrier
	}
	ctx = eventstore.WithMetadata(ctx, eventstore.Metadata{CorrelationID: "request-" + id, Actor: b.Account})
	reply, err := t.app.Send(ctx, id, order.Submit{Basket: b})
	if err != nil {
		return err
	}
	_, err = t.status.Get(ctx, t.pool, id, projection.AtLeast(reply.Token), projection.Within(time.Second))
	if _, stale := errors.AsType[*projection.StaleError](err); stale {
		return nil // expected while the view is paused or has no worker
	}
	return err
}

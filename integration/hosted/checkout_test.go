package hosted

import (
	"context"
	"fmt"
	"net/http/httptest"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/provider"
	"github.com/daybook-go/daybook/examples/checkout/shop"
	"github.com/daybook-go/daybook/examples/checkout/stock"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

type tally struct{ Orders int }

var views = []projection.View[string, tally]{countOrders("orders", false), countOrders("inline_orders", true)}

func countOrders(name string, inline bool) projection.View[string, tally] {
	return projection.View[string, tally]{Name: name, Version: 1, Inline: inline, Events: order.Events, Folds: []projection.Fold[string, tally]{
		projection.On(func(projection.Event[order.Submitted]) string { return "all" },
			func(n tally, _ projection.Event[order.Submitted]) tally { return tally{n.Orders + 1} }),
	}}
}

// runningCheckout is the checkout example with its payment provider.
type runningCheckout struct {
	*host
	app    *daybook.App
	pool   *pgxpool.Pool
	shop   *shop.Shop
	orders int
}

func (h *host) startCheckout(maxConns int32) *runningCheckout {
	const secret = "webhooks"
	t := h.t
	payments := httptest.NewUnstartedServer(nil)
	client := provider.NewClient("http://"+payments.Listener.Addr().String(), livetest.Timeout)
	c := &runningCheckout{host: h}
	c.app, c.pool = h.newApp(maxConns)
	c.shop = shop.Register(c.app)
	c.app.Sagas(saga.Define(checkout.Marketplace(client, time.Hour)), checkout.TakeOut)
	c.app.Project(views[0], views[1])
	apptest.Start(t, c.app)

	webhooks := httptest.NewServer(c.shop.Webhooks(secret))
	t.Cleanup(webhooks.Close)
	p, err := provider.Open(t.Context(), h.connect(h.server.URL(), 2), provider.Config{Webhook: webhooks.URL, Secret: secret})
	livetest.Check(t, err)
	payments.Config.Handler = p.Handler()
	payments.Start()
	t.Cleanup(payments.Close)
	livetest.Start(t, p.Run)
	_, err = c.shop.Items.Handle(t.Context(), "cup", stock.Receive{Quantity: 100}.Decide)
	livetest.Check(t, err)
	return c
}

func (c *runningCheckout) submit() eventstore.Token {
	c.orders++
	cups := order.Basket{Account: "ann", Card: "visa", Country: "DE", Lines: []order.Line{{SKU: "cup", Quantity: 1, Cents: 900}}}
	result, err := c.shop.Orders.Handle(c.t.Context(), fmt.Sprint(c.orders), order.Submit{Basket: cups}.Decide)
	livetest.Check(c.t, err)
	return result.Token
}

func (c *runningCheckout) read(reader *pgxpool.Pool, token eventstore.Token) {
	ctx, cancel := context.WithTimeout(c.t.Context(), livetest.Timeout)
	defer cancel()
	for _, view := range views {
		if row, err := view.Get(ctx, reader, "all", projection.AtLeast(token), projection.Within(livetest.Timeout)); err != nil || row.Orders != c.orders {
			c.t.Fatalf("%s has %d orders (error %v), want %d", view.Name, row.Orders, err, c.orders)
		}
	}
}

// exercise places orders and reads them with tokens, before and after a rebuild of each view.
func (c *runningCheckout) exercise(reader *pgxpool.Pool) {
	for range 3 {
		c.read(reader, c.submit())
	}
	for _, view := range views {
		c.run("projection rebuild --reason test " + view.Name)
		c.read(reader, c.submit())
	}
	for id := range c.orders {
		var where string
		var err error
		livetest.Eventually(c.t, "the order ships", func() bool {
			where, err = shop.WhereIs(c.t.Context(), c.app, fmt.Sprint(id+1))
			return where == "on its way"
		}, func() string { return fmt.Sprint(where, err, &c.log) })
	}
	livetest.Check(c.t, apptest.WaitIdle(c.t, c.app))
}

package main_test

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/checkout/audit"
	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/payment"
	"github.com/daybook-go/daybook/examples/checkout/provider"
	"github.com/daybook-go/daybook/examples/checkout/seller"
	"github.com/daybook-go/daybook/examples/checkout/shipping"
	"github.com/daybook-go/daybook/examples/checkout/shop"
	"github.com/daybook-go/daybook/examples/checkout/stock"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

const (
	// orderID is an order whose webhook the provider sends twice.
	orderID      = "1-0002"
	initialStock = 5 // items of each kind
	// settleTimeout bounds the wait for a clean audit after the saga has finished. Webhooks may still be pending then.
	settleTimeout = 30 * time.Second
)

// crashFixture runs a shop and a payment provider for each sagatest.World of a crash test.
type crashFixture struct {
	t *testing.T

	mu    sync.Mutex
	shops map[*pgxpool.Pool]*runningShop
}

// runningShop is a shop with its provider and their HTTP servers.
type runningShop struct {
	*shop.Shop
	provider *provider.Provider
	client   *provider.Client
	close    func()
}

func newCrashFixture(t *testing.T) *crashFixture {
	c := &crashFixture{t: t, shops: map[*pgxpool.Pool]*runningShop{}}
	t.Cleanup(func() { // check has already closed the shops of successful runs
		for _, o := range c.shops {
			o.close()
		}
	})
	return c
}

// shopFor returns the shop of w, and starts it on first use. The shop and its provider survive simulated crashes.
func (c *crashFixture) shopFor(w sagatest.World) *runningShop {
	c.mu.Lock()
	defer c.mu.Unlock()
	if o := c.shops[w.Pool]; o != nil {
		return o
	}
	o := &runningShop{}
	hooks := httptest.NewServer(nil)
	ctx, stop := context.WithCancel(context.Background())
	var err error
	o.provider, err = provider.Open(ctx, w.Pool, provider.Config{Webhook: hooks.URL + shop.WebhookPath, Secret: secret, Seed: 1})
	if err != nil {
		c.t.Error(err)
	}
	providerServer := httptest.NewServer(o.provider.Handler())
	o.client = provider.NewClient(providerServer.URL, 10*time.Second)
	o.Shop = shop.New(w.Store, w.Store.Snapshots())
	hooks.Config.Handler = o.Webhooks(secret)
	var running sync.WaitGroup
	running.Go(func() {
		if err := o.provider.Run(ctx); err != nil {
			c.t.Error(err)
		}
	})
	o.close = sync.OnceFunc(func() {
		stop()
		running.Wait()
		providerServer.Close()
		hooks.Close()
		o.client.Close()
	})
	c.shops[w.Pool] = o
	return o
}

func (c *crashFixture) define(w sagatest.World) saga.Definition {
	return saga.Define(checkout.Marketplace(c.shopFor(w).client, time.Hour))
}

// effects lists the events in the log. It omits the key of a charge, which differs between databases, and
// approvals and acceptances, which no command of the saga causes.
func effects(ctx context.Context, w sagatest.World) (lines []string, _ error) {
	for e, err := range w.Store.ReadAll(ctx, eventstore.Position{}, eventstore.Filter{}) {
		if err != nil {
			return nil, err
		}
		event, err := checkout.Events.Decode(e)
		if err != nil {
			return nil, err
		}
		switch event.(type) {
		case order.Approved, seller.Accepted:
			continue
		}
		if taken, ok := event.(payment.Taken); ok {
			taken.Charge = ""
			event = taken
		}
		lines = append(lines, fmt.Sprintf("%s %s %+v", e.Stream, e.Type, event))
	}
	return lines, nil
}

func (c *crashFixture) handlers(w sagatest.World, b *bus.Bus) {
	c.shopFor(w).RegisterCommands(b)
}

// placeOrder returns a function that adds stock and appends the first events of the order.
func (c *crashFixture) placeOrder(events []order.Event) func(context.Context, sagatest.World) error {
	return func(ctx context.Context, w sagatest.World) error {
		o := c.shopFor(w)
		for _, sku := range []string{cups.SKU, samovar.SKU, vase.SKU, rug.SKU} {
			if _, err := o.Items.Handle(ctx, sku, stock.Receive{Quantity: initialStock}.Decide); err != nil {
				return err
			}
		}
		_, err := o.Orders.Handle(ctx, orderID, func(order.Order) ([]order.Event, error) { return events, nil })
		return err
	}
}

func (c *crashFixture) decide(decide func(order.Order) ([]order.Event, error)) func(context.Context, sagatest.World) error {
	return func(ctx context.Context, w sagatest.World) error {
		_, err := c.shopFor(w).Orders.Handle(ctx, orderID, decide)
		return err
	}
}

// accept returns a function that records a seller's acceptance once. Unlike seller.Accept, it needs no offer, because the
// crash test also answers early.
func (c *crashFixture) accept(name string) func(context.Context, sagatest.World) error {
	ref := seller.Ref{Order: orderID, Seller: name}
	return func(ctx context.Context, w sagatest.World) error {
		_, err := c.shopFor(w).Parts.Handle(ctx, ref.ID(), func(p seller.Part) ([]seller.Event, error) {
			p.Offered = true
			return seller.Accept(ref).Decide(p)
		})
		return err
	}
}

// check waits until all webhooks are delivered and the audit passes. On timeout it returns the last faults.
func (c *crashFixture) check(ctx context.Context, w sagatest.World, ended sagatest.State) error {
	o := c.shopFor(w)
	defer o.close()
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for last := ""; ; {
		fault, err := o.describeFaults(ctx, w, ended)
		switch {
		case err != nil && ctx.Err() != nil && last != "":
			return errors.New(last)
		case err != nil || fault == "":
			return err
		}
		last = fault
		select {
		case <-tick.C:
		case <-ctx.Done():
			return errors.New(fault)
		}
	}
}

// describeFaults describes the pending webhooks or the audit's faults. It returns "" if there are none.
func (o *runningShop) describeFaults(ctx context.Context, w sagatest.World, ended sagatest.State) (string, error) {
	pending, err := o.provider.Untold(ctx)
	if err != nil || pending > 0 {
		return fmt.Sprintf("%d webhooks are still to be sent", pending), err
	}
	bookings, err := o.provider.Bookings(ctx)
	if err != nil {
		return "", err
	}
	books, err := audit.Read(ctx, w.Store)
	if err != nil {
		return "", err
	}
	if ended == "completed" {
		if err := applyTakeOut(books); err != nil {
			return err.Error(), nil
		}
	}
	faults := books.Faults(bookings)
	want := map[sagatest.State]order.Status{"completed": order.StatusConfirmed, "compensated": order.StatusCancelled}[ended]
	if got := books.Orders[orderID].Status; got != want {
		faults = append(faults, fmt.Sprintf("the order is %s, but the saga is %s", got, ended))
	}
	return strings.Join(faults, "\n"), nil
}

// applyTakeOut updates the books as the TakeOut reactor would. The crash test does not run that reactor.
func applyTakeOut(books *audit.Books) error {
	for sku := range books.Shipments[orderID].Items() {
		item := books.Items[sku]
		books.Sent[orderID] += item.Reserved[orderID]
		events, err := stock.TakeOut{SKU: sku, Order: orderID}.Decide(item)
		if err != nil {
			return err
		}
		books.Items[sku] = item.Evolve(events[0])
	}
	return nil
}

// An order has the same outcome wherever a crash occurs, and stock and money balance afterwards.
func TestCrashEverywhere(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	submitted := func(change func(*order.Basket)) order.Event {
		b := basketOf(cups, samovar)
		change(&b)
		return order.Submitted{Basket: b}
	}
	type scenario struct {
		events     []order.Event
		withPeople bool // sellers accept, a reviewer approves and the customer cancels, at every moment
	}
	// An order without a carrier runs the most steps and compensates all of them.
	scenarios := map[string]scenario{
		"no carrier": {events: []order.Event{submitted(func(b *order.Basket) { b.Country = shipping.NoCarrier }), order.Approved{}}},
		"sellers": {withPeople: true, events: []order.Event{submitted(func(b *order.Basket) {
			b.Partial = true
			b.Lines = []order.Line{vase, rug, {SKU: "lamp", Quantity: 1, Cents: 8940, Seller: "cobalt"}} // cobalt is sold out
		})}},
	}
	if exampletest.Factor() >= 1 {
		scenarios["confirmed"] = scenario{events: []order.Event{submitted(func(*order.Basket) {})}, withPeople: true}
		scenarios["declined"] = scenario{events: []order.Event{submitted(func(b *order.Basket) { b.Card = provider.CardDeclined }), order.Approved{}}}
		scenarios["partial"] = scenario{withPeople: true, events: []order.Event{submitted(func(b *order.Basket) {
			b.Partial = true
			b.Lines = append(b.Lines, order.Line{SKU: "lamp", Quantity: 1, Cents: 8940})
		})}}
		scenarios["every seller"] = scenario{withPeople: true, events: []order.Event{submitted(func(b *order.Basket) {
			b.Lines = []order.Line{cups, vase, rug}
		})}}
		scenarios["out of stock"] = scenario{events: []order.Event{submitted(func(b *order.Basket) { b.Lines[0].Quantity = initialStock + 1 })}}
	}
	for name, s := range scenarios {
		t.Run(name, func(t *testing.T) {
			c := newCrashFixture(t)
			crashes := sagatest.Crashes{Define: c.define, Handlers: c.handlers, Start: c.placeOrder(s.events), Effects: effects, Check: c.check}
			if s.withPeople {
				crashes.Answers = map[string]func(context.Context, sagatest.World) error{}
				b := s.events[0].(order.Submitted).Basket
				if b.NeedsReview() {
					crashes.Answers["review"] = c.decide(order.Approve{}.Decide)
				}
				for _, name := range b.Sellers() {
					crashes.Answers["accept:"+name] = c.accept(name)
				}
				crashes.Cancel = c.decide(order.RequestCancellation{}.Decide)
			}
			sagatest.CrashEverywhere(t, saga.Define(checkout.Marketplace(nil, time.Hour)), crashes)
		})
	}
}

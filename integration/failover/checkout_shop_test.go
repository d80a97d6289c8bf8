//go:build unix

package failover

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/checkout/audit"
	"github.com/daybook-go/daybook/examples/checkout/basket"
	"github.com/daybook-go/daybook/examples/checkout/checkout"
	ordering "github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/provider"
	"github.com/daybook-go/daybook/examples/checkout/shop"
	"github.com/daybook-go/daybook/examples/checkout/stock"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/saga"
)

// shardedCheckout is the checkout example on shards. An order's ID starts with its tenant and a dot, because the tenants
// share one payment provider.
type shardedCheckout struct {
	*daybook.Shards
	pools map[string]*pgxpool.Pool
	shops map[*daybook.App]*shop.Shop
}

func newCheckout(urls, providerURL string, cfg daybook.Config) (*shardedCheckout, error) {
	pools, err := connectShards(urls)
	if err != nil {
		return nil, err
	}
	c := &shardedCheckout{pools: pools, shops: map[*daybook.App]*shop.Shop{}}
	client := provider.NewClient(providerURL, timeout)
	c.Shards = daybook.NewShards(pools, cfg, func(app *daybook.App) {
		c.shops[app] = shop.Register(app)
		app.Sagas(saga.Define(checkout.Marketplace(client, time.Hour)), checkout.TakeOut)
	})
	return c, nil
}

// startCheckout starts the payment provider, and the process that serves customers and webhooks. That has no workers.
func startCheckout(t *testing.T, urls string, log *slog.Logger) (*shardedCheckout, *watchedProvider) {
	const secret = "webhooks"
	p := &watchedProvider{keys: map[string][]string{}, refused: map[string]bool{}}
	payments, webhooks := httptest.NewUnstartedServer(p), httptest.NewUnstartedServer(nil)
	p.url = "http://" + payments.Listener.Addr().String()
	c, err := newCheckout(urls, p.url, daybook.Config{Roles: []daybook.Role{daybook.API}, Logger: log})
	check(t, err)
	t.Cleanup(func() { c.Close(); c.pools["s1"].Close(); c.pools["s2"].Close() })
	check(t, c.Migrate(t.Context()))
	livetest.Start(t, func(ctx context.Context) error { return c.Run(ctx) })
	webhooks.Config.Handler, err = c.Handler(func(r *http.Request) string {
		tenant, _, _ := strings.Cut(peek(r).Order, ".")
		return tenant
	}, func(app *daybook.App, _ *pgxpool.Pool) (http.Handler, error) {
		return c.shops[app].Webhooks(secret), nil
	})
	check(t, err)
	webhooks.Start()
	t.Cleanup(webhooks.Close)
	p.Provider, err = provider.Open(t.Context(), livetest.Connect(t, c.pools["s1"].Config()),
		provider.Config{Webhook: webhooks.URL, Secret: secret, GatewayTimeout: 100 * time.Millisecond})
	check(t, err)
	payments.Start()
	t.Cleanup(payments.Close)
	livetest.Start(t, p.Run)
	return c, p
}

// peek decodes a call of the provider or a webhook, and leaves its body readable.
func peek(r *http.Request) (fields struct{ Order, Charge string }) {
	body, _ := io.ReadAll(r.Body) // the handler refuses an incomplete body
	r.Body = io.NopCloser(bytes.NewReader(body))
	_ = json.Unmarshal(body, &fields)
	return fields
}

// watchedProvider records the idempotency keys that reach the payment provider.
type watchedProvider struct {
	*provider.Provider
	url     string
	mu      sync.Mutex
	keys    map[string][]string // of the charges by order, and of the refunds by charge
	refused map[string]bool     // the orders whose charges get status 503
}

func (p *watchedProvider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	call := peek(r)
	p.mu.Lock()
	if subject := call.Order + call.Charge; subject != "" {
		p.keys[subject] = append(p.keys[subject], r.Header.Get(provider.KeyHeader))
	}
	refused := p.refused[call.Order]
	p.mu.Unlock()
	if refused {
		w.Header().Set("Retry-After", "1")
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	p.Handler().ServeHTTP(w, r)
}

func (p *watchedProvider) refuse(order string, refused bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refused[order] = refused
}

func (p *watchedProvider) calls(order string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.keys[order])
}

func (p *watchedProvider) wantOneKeyPerCall(t *testing.T) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for subject, keys := range p.keys {
		if distinct := slices.Compact(slices.Clone(keys)); len(distinct) > 1 {
			t.Errorf("the calls for %s have the keys %q", subject, distinct)
		}
	}
}

// customers place a tenant's orders at a steady pace.
type customers struct {
	t               *testing.T
	ctx             context.Context
	checkout        *shardedCheckout
	tenant          string
	placed, refused atomic.Int64
	want            map[string]ordering.Status // how single orders must end
	stop            func()
}

const maxOrders = 1000

func (c *shardedCheckout) startCustomers(t *testing.T, tenant string, pace time.Duration) *customers {
	check(t, c.Add(t.Context(), tenant, "s1"))
	u := &customers{t: t, ctx: daybook.WithTenant(t.Context(), tenant), checkout: c, tenant: tenant, want: map[string]ordering.Status{}}
	orders := basket.GenerateOrders(maxOrders, 28)
	for sku, quantity := range stockFor(orders) {
		_, err := c.shops[c.Apps()["s1"]].Items.Handle(u.ctx, sku, stock.Receive{Quantity: quantity}.Decide)
		check(t, err)
	}
	stopped := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		const lag = 3 // a review or a cancellation comes this many orders later
		tick := time.NewTicker(pace)
		defer tick.Stop()
		next := 0
		for running := true; running && next < len(orders); {
			if !u.crowded() {
				u.do(u.id(next), ordering.Submit{Basket: orders[next].Basket, Grace: pace}.Decide)
				u.placed.Add(1)
				if next >= lag {
					u.followUp(next-lag, orders)
				}
				next++
			}
			select {
			case <-tick.C:
			case <-stopped:
				running = false
			}
		}
		for i := max(next-lag, 0); i < next; i++ {
			u.followUp(i, orders)
		}
	})
	u.stop = sync.OnceFunc(func() { close(stopped); wg.Wait() })
	t.Cleanup(u.stop)
	return u
}

// crowded reports whether the shop is behind. Customers then wait, so that the load suits a slow machine.
func (u *customers) crowded() bool {
	const maxOpen = 10
	_, pool, err := u.checkout.For(u.ctx)
	var ended int64
	if err == nil {
		err = pool.QueryRow(u.ctx, `SELECT count(ended_at) FROM daybook.sagas WHERE starts_with(key, $1 || '/')`, u.tenant).Scan(&ended)
	}
	return err == nil && u.placed.Load()-ended >= maxOpen
}

func (u *customers) id(i int) string { return fmt.Sprintf("%s.%d", u.tenant, i) }

func (u *customers) followUp(i int, orders []basket.Order) {
	switch o := orders[i]; {
	case o.Cancel != basket.Never:
		u.do(u.id(i), ordering.RequestCancellation{}.Decide)
	case o.Basket.NeedsReview() && o.Review == basket.Reject:
		u.do(u.id(i), ordering.Reject{Reviewer: "desk"}.Decide)
	case o.Basket.NeedsReview():
		u.do(u.id(i), ordering.Approve{Reviewer: "desk"}.Decide)
	}
}

// do changes an order, and tries again while the tenant moves.
func (u *customers) do(id string, decide func(ordering.Order) ([]ordering.Event, error)) {
	ctx, cancel := context.WithTimeout(u.ctx, timeout)
	defer cancel()
	retry := time.NewTicker(100 * time.Millisecond)
	defer retry.Stop()
	for ; ; <-retry.C {
		app, _, err := u.checkout.For(ctx)
		if err == nil {
			_, err = u.checkout.shops[app].Orders.Handle(ctx, id, decide)
		}
		if errors.Is(err, eventstore.ErrTenantMoved) && ctx.Err() == nil {
			u.refused.Add(1)
			continue
		} else if err != nil && u.ctx.Err() == nil {
			u.t.Errorf("order %s: %v", id, err)
		}
		return
	}
}

func (u *customers) advance(orders int64) {
	u.t.Helper()
	goal := u.placed.Load() + orders
	livetest.Eventually(u.t, u.tenant+" takes more orders", func() bool { return u.placed.Load() >= goal })
}

// ReadAll returns the tenant's events with the stream IDs that its code uses.
func (u *customers) ReadAll(ctx context.Context, from eventstore.Position, filter eventstore.Filter) iter.Seq2[eventstore.RecordedEvent, error] {
	return func(yield func(eventstore.RecordedEvent, error) bool) {
		for e, err := range u.checkout.Apps()["s1"].Store().ReadAll(ctx, from, filter) {
			e.Stream.ID = strings.TrimPrefix(e.Stream.ID, u.tenant+"/")
			if !yield(e, err) {
				return
			}
		}
	}
}

// wantExactAudit waits until the tenant's work on s1 has ended, and then runs the audit of the example.
func (u *customers) wantExactAudit(p *watchedProvider) {
	t := u.t
	var books *audit.Books
	var faults []string
	livetest.Eventually(t, "the orders of "+u.tenant+" end", func() bool {
		untold, err := p.Untold(u.ctx)
		check(t, err)
		if untold+livetest.QueryValue[int](t, u.checkout.pools["s1"], `SELECT count(*) FROM daybook.sagas WHERE ended_at IS NULL`) > 0 {
			return false
		}
		books, err = audit.Read(u.ctx, u)
		check(t, err)
		bookings, err := p.Bookings(u.ctx)
		check(t, err)
		faults = books.Faults(slices.DeleteFunc(bookings, func(b provider.Booking) bool { return !strings.HasPrefix(b.Order, u.tenant+".") }))
		return len(faults) == 0 // reactors and late webhooks follow the end of a saga
	}, func() string {
		return fmt.Sprint(faults, livetest.QueryColumn[string](t, u.checkout.pools["s1"], `SELECT concat_ws(' ', key, state, stuck_text) FROM daybook.sagas WHERE ended_at IS NULL`))
	})
	if want := int(u.placed.Load()) + len(u.want); len(books.Orders) != want {
		t.Errorf("%s has %d orders, want %d", u.tenant, len(books.Orders), want)
	}
	for id, want := range u.want {
		if got := books.Orders[id].Status; got != want {
			t.Errorf("order %s is %s, want %s", id, got, want)
		}
	}
	t.Logf("%s: %d orders, %d refused calls", u.tenant, len(books.Orders), u.refused.Load())
}

//go:build unix

package demo

import (
	"context"
	"errors"
	"log/slog"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/saga"
)

type (
	placeOrder  struct{}
	cancelOrder struct{}
	orderPlaced struct{}
	sendMail    struct{ Bounces bool }
	orderState  struct{ ID string }
)

// registerShop registers a checkout whose first three charges fail.
func registerShop(app *daybook.App) {
	events := eventstore.NewCatalog(eventstore.TypeOf[orderPlaced]("order.placed"))
	orders := daybook.Aggregate(app, aggregate.Define("order", func(n int, _ orderPlaced) int { return n + 1 }, events))
	daybook.Command(app, "order.place", orders, func(placeOrder, int) ([]orderPlaced, error) { return []orderPlaced{{}}, nil })
	daybook.Command(app, "order.cancel", orders, func(cancelOrder, int) ([]orderPlaced, error) { return nil, nil })
	daybook.Handle(app, "mail.send", func(_ context.Context, _ string, m sendMail) (bus.Reply, error) {
		if m.Bounces {
			return bus.Reply{}, bus.Permanent(errors.New("550 mailbox unavailable"))
		}
		return bus.Reply{}, nil
	}, bus.WithoutKey(), bus.CallsOut())
	var charges atomic.Int64
	charge := saga.Call(func(context.Context, orderState, saga.Invocation) (int, error) {
		if charges.Add(1) <= 3 {
			return 0, errors.New("the bank is unavailable")
		}
		return 0, nil
	}, nil)
	succeed := saga.Call(func(context.Context, orderState, saga.Invocation) (int, error) { return 0, nil }, nil)
	app.Sagas(saga.Define(saga.Process[orderState]{
		Name: "checkout", Version: 1, Events: events,
		Start: saga.StartOn(func(e saga.Event[orderPlaced]) orderState { return orderState{e.Stream.ID} }),
		Steps: []saga.Step[orderState]{
			{Name: "reserve", Do: succeed, Undo: succeed, Deadline: time.Hour},
			{Name: "charge", Do: charge, Retry: saga.Retry{Attempts: 5, Base: time.Millisecond}, Pivot: true},
			{Name: "fulfil", Together: []saga.Step[orderState]{
				{Name: "ship", Do: succeed},
				{Name: "confirm", Do: saga.Send(func(s orderState) (string, sendMail) { return s.ID, sendMail{} })},
			}},
		},
	}))
}

func TestSupportFindsAnOrderOnShards(t *testing.T) {
	pools := map[string]*pgxpool.Pool{"eu": postgrestest.Empty(t), "us": postgrestest.Empty(t)}
	shards := daybook.NewShards(pools, daybook.Config{Logger: slog.New(slog.DiscardHandler)}, registerShop)
	t.Cleanup(shards.Close)
	check(t, shards.Migrate(t.Context()))
	for tenant, shard := range map[string]string{"acme": "eu", "bolt": "us"} {
		check(t, shards.Add(t.Context(), tenant, shard))
		for _, command := range []any{placeOrder{}, sendMail{Bounces: tenant == "acme"}} {
			_, err := shards.Enqueue(daybook.WithTenant(t.Context(), tenant), "812", command)
			check(t, err)
		}
	}
	livetest.Start(t, func(ctx context.Context) error { return shards.Run(ctx) })
	ui, err := console.ForShards(shards, console.Config{Authorize: admit(console.User{Name: "sam", Role: console.Operator, Payloads: true})})
	check(t, err)
	t.Cleanup(ui.Close)
	server := httptest.NewServer(ui)
	t.Cleanup(server.Close)
	b := startBrowser(t, server.URL+"/")
	for _, pool := range pools {
		livetest.Until(t, pool, "the checkout ends", "SELECT count(ended_at) = 1 FROM daybook.sagas")
	}

	b.open("")
	b.fill("#search", " #812 ")
	b.navigate("#search", "", "form.requestSubmit()")
	b.see("#shard-us", "order-bolt/812")
	b.inspect("support-search-shards")
	b.click("#shard-eu a", "checkout acme/812")
	b.see("#steps", "4 attempts, 3 failed")
	b.inspect("support-saga")
	for _, page := range []struct{ name, path, selector, want string }{
		{"search", "search?q=812", "#commands", "mailbox unavailable"},
		{"commands-target", "commands?target=812", "#finished", "mail.send"},
		{"commands-finished", "commands?state=finished", "#commands", "order.place"},
		{"command-types", "command-types", "#types", "order.cancel"},
		{"sagas", "sagas?state=all", "main", "reserve → charge"},
		{"saga-steps", "sagas?saga=checkout", "#steps", "up to 5 attempts"},
	} {
		b.open("@eu/" + page.path)
		b.see(page.selector, page.want)
		b.inspect("support-" + page.name)
	}
}

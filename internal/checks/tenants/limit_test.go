package tenants

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

// limitedCall is a command for a provider.
type limitedCall struct{ Tenant string }

// provider records the calls that it gets.
type provider struct {
	mu            sync.Mutex
	calls         []string // the tenant of each
	running, peak int
}

func (p *provider) begin(tenant string) (end func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.calls = append(p.calls, tenant)
	p.running++
	p.peak = max(p.peak, p.running)
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.running--
	}
}

func (p *provider) read() (calls string, peak int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return strings.Join(p.calls, ""), p.peak
}

func (p *provider) await(t *testing.T, tenant string, n int) {
	t.Helper()
	var calls string
	livetest.Eventually(t, fmt.Sprintf("tenant %s has made %d calls", tenant, n), func() bool {
		calls, _ = p.read()
		return strings.Count(calls, tenant) >= n
	}, func() string { return calls })
}

func (p *provider) handle(app *daybook.App, limit *bus.Limit, call func(context.Context) error) {
	daybook.Handle(app, "provider.call", func(ctx context.Context, _ string, c limitedCall) (bus.Reply, error) {
		defer p.begin(c.Tenant)()
		return bus.Reply{}, call(ctx)
	}, bus.WithLimit(limit), bus.WithoutKey())
}

// payout returns a saga of three calls, which an order starts.
func (p *provider) payout(limit *bus.Limit) saga.Definition {
	type state struct{ Order string }
	var steps []saga.Step[state]
	for _, name := range []string{"check", "reserve", "transfer"} {
		steps = append(steps, saga.Step[state]{Name: name, NothingToUndo: "test", Do: saga.Call(func(context.Context, state, saga.Invocation) (int, error) {
			defer p.begin("b")()
			return 0, nil
		}, nil, bus.WithLimit(limit))})
	}
	return saga.Define(saga.Process[state]{
		Name: "payout", Version: 1, Events: apptest.Events, Steps: steps,
		Start: saga.StartOn(func(e saga.Event[apptest.Placed]) state { return state{e.Stream.ID} }),
	})
}

// The calls of tenant a never end, so the payout of tenant b must not need any of their places.
func TestHangingCallsLeaveAPlaceForAnotherTenant(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for limit, hanging := range map[bus.Limit]int{{Concurrency: 2}: 1, {Concurrency: 8}: 7, {PerSecond: 10}: 1} {
		t.Run(fmt.Sprintf("%+v", limit), func(t *testing.T) {
			t.Parallel()
			p := startHangingProvider(t, &limit, time.Hour, hanging)
			p.await(t, "b", 3)
			if _, peak := p.read(); limit.Concurrency > 0 && peak != limit.Concurrency {
				t.Errorf("got %d calls at once, want %d", peak, limit.Concurrency)
			}
		})
	}
}

// With one place, the payout must wait for the running call of tenant a, but not for another one before each step.
func TestOnlyPlaceStaysWithTheTenantWhoseCallsSucceed(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	p := startHangingProvider(t, &bus.Limit{Concurrency: 1}, 2*time.Second, 1)
	p.await(t, "b", 3)
	calls, peak := p.read()
	if !strings.Contains(calls, "bbb") || peak != 1 {
		t.Errorf("got the calls %q, up to %d at once; want those of b in a row, and one at a time", calls, peak)
	}
	p.await(t, "a", strings.Count(calls, "a")+1)
}

// startHangingProvider sends calls for tenant a that hang until their timeout. Once some of them run, it starts the
// payout of tenant b.
func startHangingProvider(t *testing.T, limit *bus.Limit, timeout time.Duration, running int) *provider {
	p := new(provider)
	cfg := daybook.Config{Tenants: true, MaxConns: apptest.FewConns, Logger: slog.New(slog.NewTextHandler(t.Output(), nil))}
	cfg.Commands.Timeout = timeout
	app := daybook.New(pgtest.New(t), cfg)
	apptest.RegisterOrders(app)
	app.Sagas(p.payout(limit))
	p.handle(app, limit, func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() })
	apptest.Start(t, app)
	a, b := apptest.AddTenant(t, app, "a"), apptest.AddTenant(t, app, "b")
	for n := range 20 {
		_, err := app.Enqueue(a, fmt.Sprint(n), limitedCall{"a"})
		livetest.Check(t, err)
	}
	p.await(t, "a", running)
	_, err := app.Send(b, "1", apptest.Place{Cents: 500})
	livetest.Check(t, err)
	return p
}

func enqueueCalls(t *testing.T, s *daybook.Shards, tenant string, n int) {
	t.Helper()
	for i := range n {
		_, err := s.Enqueue(daybook.WithTenant(t.Context(), tenant), fmt.Sprint(i), limitedCall{tenant})
		livetest.Check(t, err)
	}
}

// The subtests run in order, on the same databases. The first shard holds the directory.
func TestLimitOnShards(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pools := shardsPools{"s1": pgtest.New(t), "s2": pgtest.New(t)}
	setup := shardsNew(t, pools, shardsOrders)
	livetest.Check(t, errors.Join(setup.Migrate(t.Context()), setup.Add(t.Context(), "a", "s1"), setup.Add(t.Context(), "b", "s2")))
	setup.Close()
	register := func(p *provider) func(*daybook.App) {
		return func(app *daybook.App) {
			p.handle(app, &bus.Limit{Concurrency: 1}, func(context.Context) error { return nil })
		}
	}
	start := func(t *testing.T, s *daybook.Shards) *daybook.Shards {
		livetest.Start(t, func(ctx context.Context) error { return s.Run(ctx) })
		return s
	}

	t.Run("two processes make one call at a time, and the shards take turns", func(t *testing.T) {
		p := new(provider)
		// A backlog lasts until both tenants have made 12 calls, so neither can just wait for the other to finish.
		refilling := func(app *daybook.App) {
			p.handle(app, &bus.Limit{Concurrency: 1}, func(ctx context.Context) error {
				calls, _ := p.read()
				if strings.Count(calls, "a") >= 12 && strings.Count(calls, "b") >= 12 {
					return nil
				}
				_, err := app.Enqueue(ctx, fmt.Sprint("more", len(calls)), limitedCall{calls[len(calls)-1:]})
				return err
			})
		}
		s := start(t, shardsNew(t, pools, refilling))
		start(t, shardsNew(t, pools, refilling))
		enqueueCalls(t, s, "a", 12)
		enqueueCalls(t, s, "b", 12)
		p.await(t, "a", 12)
		p.await(t, "b", 12)
		livetest.Check(t, s.WaitIdle(t.Context()))
		if calls, peak := p.read(); peak != 1 {
			t.Errorf("got the calls %q, up to %d at once; want one at a time", calls, peak)
		}
	})

	t.Run("the other shards continue without the directory", func(t *testing.T) {
		var log livetest.LogBuffer
		p := new(provider)
		linked, link := shardsLinked(t, pools["s1"])
		s := start(t, daybook.NewShards(shardsPools{"s1": linked, "s2": pools["s2"]}, daybook.Config{Logger: log.Logger()}, register(p)))
		shardsWantState(t, s, "running", "")
		link.refuse()
		enqueueCalls(t, s, "b", 2)
		p.await(t, "b", 2)
		livetest.Eventually(t, "the finding is logged", func() bool { return strings.Contains(log.String(), "code=limit-per-shard subject=provider.call") })
		link.restore()
		enqueueCalls(t, s, "a", 1)
		p.await(t, "a", 1)
		shardsWantState(t, s, "running", "")
		livetest.Check(t, s.WaitIdle(t.Context()))
	})

	t.Run("different bounds hold per shard", func(t *testing.T) {
		p := new(provider)
		s := start(t, shardsNew(t, pools, func(app *daybook.App) {
			limit := map[string]bus.Limit{"s1": {Concurrency: 1}, "s2": {Concurrency: 1, PerSecond: 100}}[app.Shard()]
			p.handle(app, &limit, func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() })
		}))
		enqueueCalls(t, s, "a", 1)
		enqueueCalls(t, s, "b", 1)
		livetest.Eventually(t, "both shards make a call", func() bool { _, peak := p.read(); return peak == 2 })
		found, err := s.Apps()["s2"].Findings(t.Context())
		if err != nil || !slices.ContainsFunc(found, func(f daybook.Finding) bool { return f.ID() == "limit-differs:provider.call" }) {
			t.Errorf("got the findings %v, %v; want limit-differs", found, err)
		}
	})
}

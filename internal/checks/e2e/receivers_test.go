package e2e_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/dispatch"
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/commands"
	"github.com/daybook-go/daybook/saga"
)

type deliverHook struct{ Endpoint string }

// region receiver
var byEndpoint = bus.Receiver(func(_ string, c deliverHook) string { return c.Endpoint })

// endregion

// endpoints is an App that calls endpoints. Only the endpoint "healthy" answers until they have recovered. The App's retry
// clock moves only with tick.
type endpoints struct {
	t    *testing.T
	pool *pgxpool.Pool
	app  *daybook.App
	ctx  context.Context

	hang                      bool
	recovered                 chan struct{}
	seconds, failed, answered atomic.Int64
}

func newEndpoints(t *testing.T) *endpoints {
	return &endpoints{t: t, pool: pgtest.New(t), ctx: t.Context(), recovered: make(chan struct{})}
}

func (e *endpoints) call(ctx context.Context, endpoint string) error {
	select {
	case <-e.recovered:
	default:
		if endpoint == "healthy" {
			break
		}
		if e.failed.Add(1); !e.hang {
			return errProviderDown
		}
		select {
		case <-e.recovered:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	e.answered.Add(1)
	return nil
}

func (e *endpoints) now() time.Time { return time.Unix(2e9+e.seconds.Load(), 0) }

func (e *endpoints) open(tenants bool, opts ...bus.TypeOption) {
	cfg := daybook.Config{
		Tenants: tenants, MaxConns: apptest.FewConns, Logger: slog.New(slog.DiscardHandler),
		Commands: commands.Config{Workers: 16, Timeout: time.Hour, RetryFor: time.Hour},
	}
	inner.Of(&cfg).Commands = dispatch.Tuning{RetryClock: e.now, ExactRetryClock: true}
	e.app = daybook.New(e.pool, cfg)
	e.t.Cleanup(e.app.Close)
	daybook.Handle(e.app, "hook.deliver", func(ctx context.Context, _ string, c deliverHook) (bus.Reply, error) {
		return bus.Reply{}, e.call(ctx, c.Endpoint)
	}, append(opts, bus.WithoutKey())...)
}

// queuedHook is a command and its target.
type queuedHook struct {
	target  string
	command deliverHook
}

// hookBacklog returns 5 commands for the healthy endpoint between two runs of n, which go to some dead ones in turn. If
// named is set, each target begins with its endpoint.
func hookBacklog(n, dead int, named bool) (hooks []queuedHook) {
	for i := range 2*n + 5 {
		c := deliverHook{fmt.Sprint("dead", i%dead)}
		if i >= n && i < n+5 {
			c.Endpoint = "healthy"
		}
		target := fmt.Sprint("hook/", i)
		if named {
			target = c.Endpoint + "/" + target
		}
		hooks = append(hooks, queuedHook{target, c})
	}
	return hooks
}

func (e *endpoints) enqueue(hooks []queuedHook) {
	livetest.Check(e.t, pgx.BeginFunc(e.ctx, e.pool, func(tx pgx.Tx) error {
		for _, hook := range hooks {
			if _, err := e.app.WithTx(tx).Enqueue(e.ctx, hook.target, hook.command); err != nil {
				return err
			}
		}
		return nil
	}))
}

// enqueueBehindBreaker queues the healthy endpoint's commands only after the earlier ones have opened the breaker.
// Commands of different targets have no order, so they could otherwise run while the earlier ones move to the table.
func (e *endpoints) enqueueBehindBreaker(hooks []queuedHook) {
	healthy := slices.IndexFunc(hooks, func(hook queuedHook) bool { return hook.command.Endpoint == "healthy" })
	e.enqueue(hooks[:healthy])
	e.settle()
	if got := e.commonestWait(); got != "breaker" {
		e.t.Fatalf("most commands wait for %q, want the breaker", got)
	}
	e.enqueue(hooks[healthy:])
}

// commonestWait returns what most commands wait for.
func (e *endpoints) commonestWait() commandadmin.Cause {
	types, err := commandadmin.Admin{DB: e.pool, Schema: "daybook"}.Types(e.t.Context(), "")
	livetest.Check(e.t, err)
	return types[0].Waits[0].For
}

func (e *endpoints) settle() { livetest.Check(e.t, apptest.WaitIdle(e.t, e.app)) }

func (e *endpoints) tick() {
	e.seconds.Add(1)
	e.settle()
}

func (e *endpoints) wantHealthyWithin(seconds int64) {
	e.t.Helper()
	end := e.seconds.Load() + seconds
	for e.settle(); e.answered.Load() < 5; e.tick() {
		if e.seconds.Load() == end {
			e.t.Fatalf("%d of 5 commands of the healthy endpoint have run after %d s", e.answered.Load(), seconds)
		}
	}
}

func (e *endpoints) awaitAnswers(n int64) {
	e.t.Helper()
	livetest.Eventually(e.t, fmt.Sprint(n, " calls succeed"), func() bool { return e.answered.Load() == n },
		func() string { return fmt.Sprint(e.answered.Load(), " have") })
}

func TestDeadReceiverHoldsNoOther(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, c := range map[string]struct {
		tenants, inferred bool
		seconds           int64
	}{
		"declared":              {},
		"declared with tenants": {tenants: true},
		"inferred":              {inferred: true, seconds: 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := newEndpoints(t)
			if c.inferred {
				e.open(c.tenants)
			} else {
				e.open(c.tenants, byEndpoint)
			}
			apptest.Start(t, e.app)
			if c.tenants {
				e.ctx = apptest.AddTenant(t, e.app, "acme")
			}
			if c.inferred {
				e.enqueueBehindBreaker(hookBacklog(200, 1, true))
			} else {
				e.enqueue(hookBacklog(200, 1, false))
			}
			e.wantHealthyWithin(c.seconds)
			before := e.failed.Load()
			for range 3 {
				e.tick()
			}
			if probes := e.failed.Load() - before; before > 200 || probes != 3 {
				t.Errorf("the dead endpoint got %d calls, and %d more in 3 s; want at most 200, and 3", before, probes)
			}
			if got := e.commonestWait(); got != "receiver" {
				t.Errorf("most commands wait for %q, want their receiver", got)
			}
			close(e.recovered)
			e.seconds.Add(40) // passes the delays of retries, but not that of a command which is set aside
			e.awaitAnswers(405)
		})
	}
}

func TestHangingReceiverHoldsNoOther(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, c := range map[string]struct {
		tenants     bool
		concurrency int
	}{"workers": {}, "limit": {concurrency: 4}, "limit with tenants": {tenants: true, concurrency: 4}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := newEndpoints(t)
			e.hang = true
			opts := []bus.TypeOption{byEndpoint}
			if c.concurrency > 0 {
				opts = append(opts, bus.WithLimit(&bus.Limit{Concurrency: c.concurrency}))
			}
			e.open(c.tenants, opts...)
			apptest.Start(t, e.app)
			if c.tenants {
				e.ctx = apptest.AddTenant(t, e.app, "acme")
			}
			e.enqueue(hookBacklog(50, 1, false))
			e.awaitAnswers(5)
			close(e.recovered)
			e.awaitAnswers(105)
		})
	}
}

func TestManyDeadReceiversHoldNoOther(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	e := newEndpoints(t)
	e.open(false, byEndpoint)
	apptest.Start(t, e.app)
	e.enqueue(hookBacklog(100, 20, false)) // they open the breaker of the type
	e.wantHealthyWithin(8)
}

func TestProviderBehindAllReceiversIsSpared(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	e := newEndpoints(t)
	e.open(false, byEndpoint)
	apptest.Start(t, e.app)
	e.enqueueBehindBreaker(hookBacklog(100, 1000, false))
	e.settle()
	before := e.failed.Load()
	for range 4 {
		e.tick()
	}
	if probes := e.failed.Load() - before; before > 80 || probes != 4 {
		t.Errorf("the provider got %d calls, and %d more in 4 s; want at most 80, and 4", before, probes)
	}
}

// The backlog is larger than what a process may claim, and the last release declares no receiver again.
func TestDeclaringTheReceiverFreesAStoredBacklog(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	e := newEndpoints(t)
	deploy := func(opts ...bus.TypeOption) (stop func()) {
		e.open(false, opts...)
		return startUntilReplaced(t, e.app)
	}
	stop := deploy()
	e.enqueue(hookBacklog(1050, 1, false))
	e.settle()
	stop()
	stop = deploy(byEndpoint)
	e.wantHealthyWithin(15)
	stop()
	close(e.recovered)
	e.seconds.Add(40)
	deploy()
	e.awaitAnswers(2105)
}

func TestDeadReceiverHoldsNoCallOfASaga(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	e := newEndpoints(t)
	e.open(false)
	apptest.RegisterOrders(e.app)
	endpointOf := func(order string) string {
		if slices.Contains([]string{"70", "71"}, order) {
			return "healthy"
		}
		return "dead"
	}
	e.app.Sagas(saga.Define(saga.Process[chargedOrder]{
		Name: "notify", Version: 1, Events: apptest.Events,
		Start: saga.StartOn(func(e saga.Event[apptest.Placed]) chargedOrder { return chargedOrder{e.Stream.ID} }),
		Steps: []saga.Step[chargedOrder]{{
			Name: "notify", NothingToUndo: "a notice", Each: func(o chargedOrder) []string { return []string{endpointOf(o.ID)} },
			Do: saga.Call(func(ctx context.Context, _ chargedOrder, call saga.Invocation) (struct{}, error) {
				return struct{}{}, e.call(ctx, call.Item)
			}, nil, bus.Receiver(func(item string, _ chargedOrder) string { return item })),
		}},
	}), saga.CallOn("hooks", apptest.Events, func(ctx context.Context, event saga.Event[apptest.Placed], _ saga.Invocation) error {
		return e.call(ctx, endpointOf(event.Stream.ID))
	}, bus.Receiver(func(_ string, event saga.Event[apptest.Placed]) string { return endpointOf(event.Stream.ID) })))
	apptest.Start(t, e.app)
	enqueueAll(t.Context(), t, e.app, e.pool, 100, apptest.Place{Cents: 1})
	e.awaitAnswers(4)
	e.settle()
	close(e.recovered)
	e.seconds.Add(40)
	e.awaitAnswers(200)
}

func TestMistakesInReceiverAreNamed(t *testing.T) {
	t.Parallel()
	reactor := saga.CallOn("hooks", apptest.Events, func(context.Context, saga.Event[apptest.Placed], saga.Invocation) error { return nil }, byEndpoint)
	pool := pgtest.New(t)
	app, log := apptest.NewLogged(t, pool)
	other := apptest.New(t, pool, func(*daybook.App) {})
	apptest.WantError(t, dispatch.HandleCalls(other.Bus(), reactor), "bus.Receiver takes a", "pass a function of")

	handleWith[deliverHook](app, "hook.deliver", func(context.Context) error { return nil }, bus.WithoutKey(),
		bus.Receiver(func(_ string, c deliverHook) string { panic(c.Endpoint) }))
	stop := startUntilReplaced(t, app)
	_, err := app.Enqueue(t.Context(), "1", deliverHook{"secret endpoint"})
	livetest.Check(t, err)
	livetest.Check(t, apptest.WaitIdle(t, app))
	stop()
	if text := log(); !strings.Contains(text, "fix the function of bus.Receiver") || strings.Contains(text, "secret endpoint") {
		t.Errorf("the log lacks the remedy, or has the payload:\n%s", text)
	}
}

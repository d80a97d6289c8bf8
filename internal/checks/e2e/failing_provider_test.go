package e2e_test

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

type chargedOrder struct{ ID string }

// registerCharges registers a saga that calls a provider for each placed order. It has no settings.
func registerCharges(app *daybook.App, charge func(ctx context.Context, order, key string) error) {
	apptest.RegisterOrders(app)
	app.Sagas(saga.Define(saga.Process[chargedOrder]{
		Name: "charge", Version: 1, Events: apptest.Events,
		Start: saga.StartOn(func(e saga.Event[apptest.Placed]) chargedOrder { return chargedOrder{e.Stream.ID} }),
		Steps: []saga.Step[chargedOrder]{{
			Name: "charge", Pivot: true,
			Do: saga.Call(func(ctx context.Context, o chargedOrder, call saga.Invocation) (struct{}, error) {
				return struct{}{}, charge(ctx, o.ID, call.Key)
			}, nil),
		}},
	}))
}

// enqueueAll enqueues a command for n targets in one transaction.
func enqueueAll(ctx context.Context, t *testing.T, app *daybook.App, pool *pgxpool.Pool, n int, command any) {
	t.Helper()
	livetest.Check(t, pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		for i := range n {
			if _, err := app.WithTx(tx).Enqueue(ctx, fmt.Sprint(i), command); err != nil {
				return err
			}
		}
		return nil
	}))
}

func TestHangingAndThrottledCommandsDelayNoOther(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type newsletter struct{}
	const orders, newsletters = 200, 11_000
	pool := pgtest.New(t)
	cfg := daybook.Config{Logger: slog.New(slog.DiscardHandler)}
	cfg.Commands.Timeout = time.Hour
	app := daybook.New(pool, cfg)
	t.Cleanup(app.Close)
	var hanging atomic.Int64
	registerCharges(app, func(ctx context.Context, _, _ string) error {
		hanging.Add(1)
		<-ctx.Done()
		return ctx.Err()
	})
	handleWith[newsletter](app, "newsletter", func(context.Context) error { return nil }, bus.WithLimit(&bus.Limit{PerSecond: 2}))
	apptest.Start(t, app)
	enqueueAll(t.Context(), t, app, pool, orders, apptest.Place{Cents: 1})
	livetest.Eventually(t, "the calls take all regular workers", func() bool { return hanging.Load() >= 64 })
	enqueueAll(t.Context(), t, app, pool, 1, newsletter{})
	livetest.Exec(t, pool, `
		INSERT INTO daybook.outbox (first_position, last_position, id, partition, topic, key, type, content_type, data)
		SELECT p, p, gen_random_uuid(), daybook.partition_of(p::text, s.partitions), 'commands', p::text, o.type, o.content_type, o.data
		  FROM daybook.store s, (SELECT nextval('daybook.log_position') p FROM generate_series(1, $1::int)) n,
		       (SELECT * FROM daybook.outbox WHERE type = 'newsletter' LIMIT 1) o`, newsletters)

	id, err := app.Enqueue(t.Context(), "0", apptest.Pay{})
	livetest.Check(t, err)
	livetest.Until(t, pool, "the unrelated command is done", "SELECT state = 'done' FROM daybook.operations WHERE id = $1", id)
	livetest.Until(t, pool, "the checkpoint passes all commands", `
		SELECT floor >= (SELECT max(first_position) FROM daybook.outbox WHERE topic = 'commands') FROM daybook.segments WHERE consumer = 'commands'`)
}

func TestOutageCausesFewFailedCalls(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const orders, outage = 600, 30 * time.Second
	pool := pgtest.New(t)
	var elapsed, failed atomic.Int64
	start := time.Now()
	cfg := daybook.Config{Logger: slog.New(slog.DiscardHandler)}
	inner.Of(&cfg).Commands.RetryClock = func() time.Time { return start.Add(time.Duration(elapsed.Load())) }
	inner.Of(&cfg).Commands.ExactRetryClock = true
	app := daybook.New(pool, cfg)
	t.Cleanup(app.Close)
	var keys sync.Map
	registerCharges(app, func(_ context.Context, order, key string) error {
		if first, _ := keys.LoadOrStore(order, key); first != key {
			t.Errorf("order %s was charged with the keys %s and %s", order, first, key)
		}
		if time.Duration(elapsed.Load()) < outage {
			failed.Add(1)
			return errProviderDown
		}
		return nil
	})
	apptest.Start(t, app)
	enqueueAll(t.Context(), t, app, pool, orders, apptest.Place{Cents: 1})
	for time.Duration(elapsed.Load()) < outage {
		livetest.Until(t, pool, "all calls wait for the next probe", `
			SELECT (SELECT count(*) FROM daybook.queued_commands WHERE claim IS NULL AND type LIKE 'saga.%') = $1
			   AND EXISTS (SELECT FROM daybook.command_lanes WHERE probe_at > $2)`, orders, inner.Of(&cfg).Commands.RetryClock())
		elapsed.Add(int64(time.Second))
	}
	elapsed.Add(int64(time.Minute))
	livetest.Until(t, pool, "all orders complete", "SELECT count(*) = $1 FROM daybook.sagas WHERE state = 'completed'", orders)
	if n := failed.Load(); n > 150 {
		t.Errorf("the outage caused %d failed calls, want at most 150", n)
	}
	t.Logf("%d failed calls", failed.Load())
}

func TestOneTenantsOutageHoldsNoCallOfAnother(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	app := apptest.Start(t, apptest.NewWithTenants(t, pool, func(app *daybook.App) {
		registerCharges(app, func(ctx context.Context, _, _ string) error {
			if tenancy.From(ctx) == "broken" {
				return errProviderDown
			}
			return nil
		})
	}))
	enqueueAll(apptest.AddTenant(t, app, "broken"), t, app, pool, 30, apptest.Place{Cents: 1})
	livetest.Until(t, pool, "the breaker opens", "SELECT EXISTS (SELECT FROM daybook.command_lanes WHERE opened_at IS NOT NULL)")
	enqueueAll(apptest.AddTenant(t, app, "healthy"), t, app, pool, 30, apptest.Place{Cents: 1})
	livetest.Until(t, pool, "the other tenant's orders complete", "SELECT count(*) = 30 FROM daybook.sagas WHERE state = 'completed'")
	if open := livetest.QueryValue[string](t, pool, "SELECT string_agg(owner, ' ') FROM daybook.command_lanes WHERE opened_at IS NOT NULL"); open != "broken" {
		t.Errorf("the breakers of %q are open, want that of the tenant broken", open)
	}
}

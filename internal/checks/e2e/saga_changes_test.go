package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

func payOnPlaced(name string) saga.Definition {
	return saga.NewReactor(name, apptest.Events, saga.When(func(e saga.Event[apptest.Placed]) (string, apptest.Pay) { return e.Stream.ID, apptest.Pay{} }))
}

// payUntilShipped returns a saga with one step, which pays for an order and waits until it is shipped.
func payUntilShipped(step string) saga.Definition { return payUntilShippedIn(1, step) }

func payUntilShippedIn(version int, step string) saga.Definition {
	type state struct{ Order string }
	return saga.Define(saga.Process[state]{
		Name: "checkout", Version: version, Events: apptest.Events,
		Start: saga.StartOn(func(e saga.Event[apptest.Placed]) state { return state{e.Stream.ID} }),
		Steps: []saga.Step[state]{{
			Name: step, Do: saga.Send(func(s state) (string, apptest.Pay) { return s.Order, apptest.Pay{} }), NothingToUndo: "test",
			Succeeded: []saga.Answer[state]{saga.OnKey(
				saga.KeyOf(func(e saga.Event[apptest.Shipped]) string { return e.Stream.ID }), func(s state, _ saga.Event[apptest.Shipped]) state { return s })},
		}},
	})
}

// deploySagas runs an App whose sagas give up after one attempt. It returns the App and its log.
func deploySagas(t *testing.T, pool *pgxpool.Pool, definitions ...saga.Definition) (*daybook.App, *livetest.LogBuffer) {
	t.Helper()
	log := new(livetest.LogBuffer)
	app := daybook.New(pool, daybook.Config{
		Logger: log.Logger(), Sagas: saga.Config{Attempts: 1, Poll: 20 * time.Millisecond},
		Accept: []string{"saga-unregistered", "saga-steps-changed"}, // the tests show what such a release does
	})
	apptest.WithSagas(definitions...)(app)
	return apptest.Start(t, app), log
}

func wantPayments(t *testing.T, pool *pgxpool.Pool, want string) {
	t.Helper()
	const sql = `SELECT coalesce(string_agg(right(stream_id, 1), ' ' ORDER BY position), '') FROM daybook.events WHERE type = 'order.paid'`
	if got := livetest.QueryValue[string](t, pool, sql); got != want {
		t.Errorf("paid orders %q, want %q", got, want)
	}
}

func TestSagaOfAnotherApplicationIsAcceptedByName(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	livetest.Check(t, apptest.New(t, pool, apptest.WithSagas(payOnPlaced("theirs"))).Migrate(t.Context()))
	migrate := func(accept string) error {
		app := daybook.New(pool, daybook.Config{Accept: []string{accept}})
		defer app.Close()
		apptest.WithSagas(payOnPlaced("ours"))(app)
		return app.Migrate(t.Context())
	}
	apptest.WantError(t, migrate("renamed-saga:other"), `add "renamed-saga:theirs" to Config.Accept`)
	livetest.Check(t, migrate("renamed-saga:theirs"))
}

func TestRenamedSagaIsRefusedUntilTheOldOneIsRetired(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for kind, define := range map[string]func(string) saga.Definition{
		"reactor": payOnPlaced, "process": func(name string) saga.Definition { return apptest.CheckoutSaga(name, 1) },
	} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			pool, renamed := pgtest.New(t), saga.FromNow(define("renamed"))
			old, _ := deploySagas(t, pool, define("original"))
			apptest.PlaceOrder(t, old, "1")
			livetest.Check(t, apptest.WaitIdle(t, old))
			apptest.WantError(t, apptest.New(t, pool, apptest.WithSagas(renamed)).Migrate(t.Context()), `keep the name "original"`, "daybook saga retire original")

			livetest.Check(t, admin.Operator{DB: pool, Actor: "ann", Reason: "replaced"}.Retire(t.Context(), "original"))
			next, _ := deploySagas(t, pool, renamed)
			apptest.PlaceOrder(t, next, "2")
			livetest.Check(t, apptest.WaitIdle(t, next))

			rolledBack, log := deploySagas(t, pool, define("original"))
			apptest.WantError(t, errors.New(log.String()), "is retired")
			livetest.Eventually(t, "the old name stays paused", func() bool {
				return strings.Contains(fmt.Sprintf("%+v", rolledBack.Health(t.Context()).Parts), "paused")
			})
			wantPayments(t, pool, "1 2")
		})
	}
}

func TestInstanceSurvivesARemovedSagaAndARenamedStep(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	app, _ := deploySagas(t, pool, payUntilShipped("pay"))
	apptest.PlaceOrder(t, app, "1")
	livetest.Check(t, apptest.WaitIdle(t, app))
	app.Close()

	apptest.WantError(t, apptest.New(t, pool, apptest.WithSagas()).Migrate(t.Context()), "unfinished work is not registered", "saga-unregistered:checkout")
	app, _ = deploySagas(t, pool)
	apptest.WantError(t, admin.Operator{DB: pool, Actor: "ann", Reason: "removed"}.Retire(t.Context(), "checkout"), "unfinished instances")
	app.Close()

	app, _ = deploySagas(t, pool, payUntilShipped("charge"))
	_, err := app.Send(t.Context(), "1", apptest.Ship{})
	livetest.Check(t, err)
	livetest.Until(t, pool, "the instance is stuck", `SELECT stuck_text LIKE '%no longer has step "pay"%' FROM daybook.sagas`)
	e, err := admin.Explain(t.Context(), pool, "checkout", "1")
	livetest.Check(t, err)
	if p := e.Problems[0]; len(p.Commands) > 0 || e.Cancelable || !strings.Contains(p.Remedy, "original steps") {
		t.Errorf("the definition refuses every action, but the problem is %+v, and Cancelable %t", p, e.Cancelable)
	}
	livetest.Eventually(t, "Health reports the stuck instance", func() bool { return strings.Contains(app.Health(t.Context()).Reason, "stuck") })
	app.Close()

	deploySagas(t, pool, payUntilShipped("pay"))
	livetest.Until(t, pool, "the instance completes", `SELECT state = 'completed' AND stuck = '' FROM daybook.sagas`)
	wantPayments(t, pool, "1")
}

func TestVersionWithUnfinishedInstancesIsAFinding(t *testing.T) {
	testscale.Long(t)
	f := newDeployFixture(t)
	v1, v2 := payUntilShippedIn(1, "pay"), payUntilShippedIn(2, "pay")
	strict := func(versions ...saga.Definition) *daybook.App {
		return f.newApp(daybook.Config{}, apptest.WithSagas(versions...))
	}
	old := apptest.Start(t, strict(v1))
	apptest.PlaceOrder(t, old, "1")
	livetest.Check(t, apptest.WaitIdle(t, old))

	wantRefused := func() {
		t.Helper()
		err := strict(v2).Migrate(t.Context())
		if !errors.Is(err, daybook.ErrFinding) {
			t.Fatalf("version 2 alone: got %v, want a finding", err)
		}
		apptest.WantError(t, err, "saga-version-missing:checkout", "version 1")
	}
	wantRefused()
	if newest := livetest.QueryValue[int](t, f.pool, "SELECT newest FROM daybook.saga_names"); newest != 1 {
		t.Errorf("the refused release has installed version %d", newest)
	}
	both := apptest.Start(t, strict(v1, v2))
	apptest.PlaceOrder(t, both, "2")
	livetest.Check(t, apptest.WaitIdle(t, both))
	wantRefused() // also if version 1 is removed in a later release

	// A process of the old release restarts during the deployment.
	livetest.Check(t, strict(v1).Migrate(t.Context()))
	f.wantFindings("saga-version-missing:checkout", apptest.WithSagas(v1))

	_, err := both.Send(t.Context(), "1", apptest.Ship{})
	livetest.Check(t, err)
	livetest.Check(t, apptest.WaitIdle(t, both))
	f.wantFindings("", apptest.WithSagas(v2))

	old.Close()
	both.Close()
	livetest.Check(t, admin.Operator{DB: f.pool, Actor: "ann", Reason: "rolled back"}.Withdraw(t.Context(), "checkout", 1))
	livetest.Check(t, strict(v1).Migrate(t.Context()))
	f.wantFindings("saga-version-missing:checkout", apptest.WithSagas(v1))
}

func TestChangedKindOfStepIsAFinding(t *testing.T) {
	testscale.Long(t)
	f := newDeployFixture(t)
	type (
		state struct{ Order string }
		step  = saga.Step[state]
	)
	call := saga.Call(func(context.Context, state, saga.Invocation) (struct{}, error) { return struct{}{}, nil }, nil)
	single := step{Name: "pick", Do: call, NothingToUndo: "test"}
	each := step{Name: "pick", Each: func(state) []string { return []string{"a", "b"} }, Do: call, NothingToUndo: "test"}
	pause := step{Name: "rest", Do: saga.Until(func(state) time.Time { return time.Now().Add(72 * time.Hour) })}
	wait := step{Name: "rest", Do: saga.Wait[state](), Earlier: saga.CountEarlier, Deadline: time.Hour, NothingToUndo: "test", Succeeded: []saga.Answer[state]{saga.OnKey(
		saga.KeyOf(func(e saga.Event[apptest.Shipped]) string { return e.Stream.ID }), func(s state, _ saga.Event[apptest.Shipped]) state { return s })}}
	with := func(steps ...step) registration {
		return apptest.WithSagas(saga.Define(saga.Process[state]{
			Name: "checkout", Version: 1, Events: apptest.Events, Steps: steps,
			Start: saga.StartOn(func(e saga.Event[apptest.Placed]) state { return state{e.Stream.ID} }),
		}))
	}
	app := apptest.Start(t, f.newApp(daybook.Config{}, with(each, pause)))
	apptest.PlaceOrder(t, app, "1")
	livetest.Check(t, apptest.WaitIdle(t, app))
	app.Close()
	f.wantFindings("", with(each, pause))
	f.wantFindings("saga-steps-changed:checkout", with(single, pause))
	f.wantFindings("saga-steps-changed:checkout", with(each, wait))
}

func TestFailedReactorCommandIsRedriven(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	var fixed atomic.Bool
	app := apptest.Start(t, newImpatientApp(t, pool, func(app *daybook.App) {
		orders := daybook.Aggregate(app, apptest.OrderType)
		daybook.Command(app, "order.place", orders, apptest.Place.Decide)
		daybook.Command(app, "order.pay", orders, func(c apptest.Pay, o apptest.Order) ([]apptest.Event, error) {
			if !fixed.Load() {
				panic("bug")
			}
			return c.Decide(o)
		})
		app.Sagas(payOnPlaced("charge"))
	}))
	letters, err := letteradmin.New(pool, deadletter.Config{})
	livetest.Check(t, err)
	apptest.PlaceOrder(t, app, "1")
	event := livetest.QueryValue[string](t, pool, `SELECT id::text FROM daybook.events`)
	for _, fix := range []bool{false, true} {
		apptest.WantError(t, apptest.WaitIdle(t, app), `reactor "charge"`, `order.pay to "order-1"`, event, "redrive")
		fixed.Store(fix)
		_, err = letters.Redrive(t.Context(), deadletter.Matching(deadletter.Filter{Consumer: "saga-charge-replies"}), deadletter.Options{Actor: "ann", Reason: "test"})
		livetest.Check(t, err)
		livetest.Until(t, pool, "the redrive ends", `SELECT bool_and(state <> 'running') FROM daybook.redrives`)
	}
	livetest.Check(t, apptest.WaitIdle(t, app))
	wantPayments(t, pool, "1")
}

package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/commands"
	"github.com/daybook-go/daybook/saga"
)

// processOf returns a process that starts with the event of [startSignup].
func processOf(name string, steps ...saga.Step[signup]) saga.Process[signup] {
	return saga.Process[signup]{
		Name: name, Version: 1, Events: CustomerType.Catalog(), Steps: steps,
		Start: saga.StartOn(func(e saga.Event[Registered]) signup { return signup{Customer: e.Payload.Customer} }),
	}
}

// sendTo returns a step's command that sends the zero value of C.
func sendTo[C any](target string) saga.Command[signup] {
	return saga.Send(func(signup) (_ string, command C) { return target, command })
}

// callOf returns a step's command that calls f.
func callOf(f func(context.Context) error) saga.Command[signup] {
	return saga.Call(func(ctx context.Context, _ signup, _ saga.Invocation) (int, error) { return 0, f(ctx) }, nil)
}

// handleWith registers f as the handler of C.
func handleWith[C any](app *daybook.App, name string, f func(context.Context) error, opts ...bus.TypeOption) {
	daybook.Handle(app, name, func(ctx context.Context, _ string, _ C) (bus.Reply, error) { return bus.Reply{}, f(ctx) }, append(opts, bus.CallsOut())...)
}

// newImpatientApp is like [apptest.New], but its dispatcher gives up on a command after two attempts.
func newImpatientApp(t *testing.T, pool *pgxpool.Pool, register func(*daybook.App)) *daybook.App {
	app := daybook.New(pool, daybook.Config{Commands: commands.Config{Attempts: 2}, Logger: slog.New(slog.NewTextHandler(t.Output(), nil))})
	t.Cleanup(app.Close)
	register(app)
	return app
}

func doNothing(context.Context) error { return nil }

func TestAttemptsCountEveryCall(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type (
		conflicting struct{}
		appending   struct{}
		queued      struct{}
	)
	counts := map[string]*atomic.Int32{}
	failWith := func(name string, err error) func(context.Context) error {
		count := new(atomic.Int32)
		counts[name] = count
		return func(context.Context) error {
			count.Add(1)
			return fmt.Errorf("book: %w", err)
		}
	}
	conflict := &eventstore.ConflictError{}
	var sagas []saga.Definition
	add := func(name string, do saga.Command[signup]) {
		step := saga.Step[signup]{Name: "book", Do: do, Undo: callOf(doNothing), Retry: saga.Retry{Attempts: 3, Base: time.Millisecond}}
		sagas = append(sagas, saga.Define(processOf(name, step)))
	}
	for name, err := range map[string]error{
		"conflict": conflict, "busy": eventstore.ErrBusy, "unconfirmed": eventstore.ErrUnconfirmed,
		"unavailable": eventstore.ErrUnavailable, "overloaded": &admission.OverloadedError{},
	} {
		add(name, callOf(failWith(name, err)))
	}
	add("handler", sendTo[conflicting]("a"))
	add("appending", sendTo[appending]("b"))
	mail := failWith("reactor", conflict)
	reactor := saga.CallOn("mail", CustomerType.Catalog(), func(ctx context.Context, _ saga.Event[Registered], _ saga.Invocation) error { return mail(ctx) })
	app := startSignupWith(t, daybook.Config{Commands: commands.Config{Attempts: 3}}, reactor, func(app *daybook.App) {
		app.Sagas(sagas...)
		handleWith[conflicting](app, "conflicting", failWith("handler", conflict))
		handleWith[queued](app, "queued", failWith("queued", conflict))
		orders, fail := daybook.Aggregate(app, apptest.OrderType), failWith("appending", errors.New("the provider is down"))
		handleWith[appending](app, "appending", func(ctx context.Context) error {
			_, err := orders.Handle(ctx, "1", apptest.Pay{}.Decide)
			return errors.Join(err, fail(ctx))
		})
	})
	_, err := app.Enqueue(t.Context(), "c", queued{})
	livetest.Check(t, err)
	livetest.Until(t, app.Pool, "all have failed, or a call is repeated without end",
		"SELECT count(*) = $1 FROM daybook.operations WHERE state = 'failed'", len(counts))
	livetest.Until(t, app.Pool, "the sagas compensate", "SELECT count(*) = $1 FROM daybook.sagas WHERE state = 'compensated'", len(sagas))
	for name, count := range counts {
		if count.Load() != 3 {
			t.Errorf("%s: got %d calls, want 3", name, count.Load())
		}
	}
	// No dispatcher retries a synchronous command, so the bus still does.
	if _, err := app.Send(t.Context(), "c", queued{}); !errors.Is(err, eventstore.ErrConflict) || counts["queued"].Load() != 3+4 {
		t.Errorf("got %v after %d calls, want a conflict after 4 more", err, counts["queued"].Load())
	}
}

func TestPanickingStepsOutlastABadDeployment(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type handled struct{}
	var fixed atomic.Bool
	buggy := func(context.Context) error {
		if !fixed.Load() {
			panic("a bad deployment")
		}
		return nil
	}
	only := func(do saga.Command[signup]) saga.Step[signup] {
		return saga.Step[signup]{Name: "work", Do: do, NothingToUndo: "test"}
	}
	refuse := only(callOf(func(context.Context) error { return bus.Refuse("no", errors.New("no")) }))
	final := processOf("final", only(callOf(doNothing)))
	final.Completed = callOf(buggy)
	limited := only(callOf(buggy))
	limited.Retry.Attempts = 1
	reactor := saga.CallOn("mail", CustomerType.Catalog(), func(ctx context.Context, _ saga.Event[Registered], _ saga.Invocation) error { return buggy(ctx) })
	app := startSignupWith(t, daybook.Config{Commands: commands.Config{RetryFor: time.Hour}}, reactor, func(app *daybook.App) {
		handleWith[handled](app, "handled", buggy, bus.WithoutKey())
		daybook.Command(app, "pay", daybook.Aggregate(app, apptest.OrderType), func(c apptest.Pay, o apptest.Order) ([]apptest.Event, error) {
			return []apptest.Event{apptest.Paid{}}, buggy(t.Context())
		})
		app.Sagas(
			saga.Define(processOf("call", only(callOf(buggy)))),
			saga.Define(processOf("handler", only(sendTo[handled]("a")))),
			saga.Define(processOf("local", only(sendTo[apptest.Pay]("b")))),
			saga.Define(processOf("undo", saga.Step[signup]{Name: "first", Do: callOf(doNothing), Undo: callOf(buggy)}, refuse)),
			saga.Define(final), saga.Define(processOf("limited", limited)))
	})
	livetest.Until(t, app.Pool, "six commands are being retried",
		"SELECT count(*) = 6 FROM daybook.operations WHERE state = 'running' AND failures > 0 AND reason LIKE '%panicked%'")
	awaitRow(t, app, "daybook.saga_commands WHERE saga = 'limited' AND code = 'panic'")
	livetest.Eventually(t, "Health reports the panics", func() bool { return app.Health(t.Context()).State == "degraded" })
	fixed.Store(true)
	livetest.Until(t, app.Pool, "the sagas end as if nothing had happened",
		"SELECT count(*) = 6 FROM daybook.sagas WHERE state = CASE WHEN saga IN ('undo', 'limited') THEN 'compensated' ELSE 'completed' END")
	awaitRow(t, app, "daybook.saga_commands WHERE saga = 'mail' AND state = 'done'")
}

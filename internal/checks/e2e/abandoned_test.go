package e2e_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/command/dispatch"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/commands"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

// slowCarrier ignores its context, and books once it is released.
type slowCarrier struct {
	released chan struct{}
	release  func()

	mu       sync.Mutex
	requests []string
}

func newSlowCarrier(t *testing.T) *slowCarrier {
	c := &slowCarrier{released: make(chan struct{})}
	c.release = sync.OnceFunc(func() { close(c.released) })
	context.AfterFunc(t.Context(), c.release)
	return c
}

func (c *slowCarrier) note(request string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.requests = append(c.requests, request)
}

func (c *slowCarrier) book(context.Context) error {
	c.note("ask")
	<-c.released
	c.note("book")
	return nil
}

func (c *slowCarrier) cancel(context.Context) error {
	c.note("cancel")
	return nil
}

// await waits until the carrier has seen the requests. Repeats in a row count once.
func (c *slowCarrier) await(t *testing.T, name string, want ...string) {
	t.Helper()
	livetest.Eventually(t, name+" sees "+want[len(want)-1], func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return slices.Equal(slices.Compact(slices.Clone(c.requests)), want)
	})
}

var abandonSoon = daybook.Config{Commands: commands.Config{Timeout: time.Second}}

func TestAbandonedStepIsUndoneAgain(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type (
		keyed   struct{}
		unkeyed struct{}
	)
	carriers := map[string]*slowCarrier{}
	for _, name := range []string{"call", "fold", "error", "keyed", "unkeyed"} {
		carriers[name] = newSlowCarrier(t)
	}
	var folded callLog[signup]
	define := func(name string, do saga.Command[signup]) saga.Definition {
		undo := saga.Call(func(ctx context.Context, s signup, call saga.Invocation) (int, error) {
			if name == "fold" {
				folded.add(s, call)
			}
			return 0, carriers[name].cancel(ctx)
		}, nil)
		return saga.Define(processOf(name, saga.Step[signup]{Name: "book", Do: do, Undo: undo}))
	}
	app := startSignupWith(t, abandonSoon, define("call", callOf(carriers["call"].book)), func(app *daybook.App) {
		orders := daybook.Aggregate(app, apptest.OrderType)
		handleWith[unkeyed](app, "unkeyed", carriers["unkeyed"].book, bus.WithoutKey())
		handleWith[keyed](app, "keyed", func(ctx context.Context) error {
			booked := carriers["keyed"].book(ctx)
			_, err := orders.Handle(ctx, "1", apptest.Ship{}.Decide) // too late
			return errors.Join(booked, err)
		})
		app.Sagas(define("keyed", sendTo[keyed]("a")), define("unkeyed", sendTo[unkeyed]("b")),
			define("error", callOf(func(ctx context.Context) error { return errors.Join(carriers["error"].book(ctx), ctx.Err()) })),
			define("fold", saga.Call(func(ctx context.Context, _ signup, _ saga.Invocation) (signup, error) {
				return lookedUp, carriers["fold"].book(ctx)
			}, takeResult)))
	})
	const compensated = "SELECT count(*) = $1 FROM daybook.sagas WHERE state = 'compensated'"
	livetest.Until(t, app.Pool, "the sagas compensate", compensated, len(carriers))
	for name, c := range carriers {
		c.release()
		c.await(t, name, "ask", "cancel", "book", "cancel")
	}
	livetest.Until(t, app.Pool, "the sagas end again", compensated, len(carriers))
	if states, _ := folded.all(); states[len(states)-1] != lookedUp {
		t.Errorf("got undos of %v, want the last one to have the late result", states)
	}
}

func TestLateSuccessOfAStepWithoutUndo(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type mail struct{}
	c := newSlowCarrier(t)
	pivot := saga.Step[signup]{Name: "ship", Do: callOf(c.book), Pivot: true}
	reactor := saga.CallOn("mail", CustomerType.Catalog(), func(ctx context.Context, _ saga.Event[Registered], _ saga.Invocation) error { return c.book(ctx) })
	app := startSignupWith(t, abandonSoon, reactor, func(app *daybook.App) {
		app.Sagas(saga.Define(processOf("waiting", pivot)), saga.Define(processOf("answered", pivot)))
		handleWith[mail](app, "mail", c.book, bus.WithoutKey())
	})
	_, err := app.Enqueue(t.Context(), "1", mail{})
	livetest.Check(t, err)
	livetest.Until(t, app.Pool, "the pivots fail", "SELECT count(*) = 2 FROM daybook.saga_commands WHERE step = 'ship' AND state = 'failed'")
	awaitRow(t, app, "daybook.failed_commands")
	operator, applied := operate(t, app)
	answered := admin.Of("answered", "42")
	applied(operator.Answer(t.Context(), answered, "ship", admin.HandAnswer{Refused: true}))
	awaitRow(t, app, "daybook.sagas WHERE saga = 'answered' AND state = 'compensated'")

	c.release()
	awaitRow(t, app, "daybook.sagas WHERE saga = 'waiting' AND state = 'completed'")
	awaitRow(t, app, "daybook.sagas WHERE saga = 'answered' AND stuck = 'compensation_failed'")
	awaitRow(t, app, "daybook.saga_commands WHERE saga = 'mail' AND state = 'done'") // so a redrive repeats nothing
	awaitRow(t, app, "daybook.operations WHERE type = 'mail' AND state = 'done' AND NOT EXISTS (SELECT FROM daybook.failed_commands)")
	if e, err := admin.Explain(t.Context(), app.Pool, "answered", "42"); err != nil || len(e.Retryable) > 0 {
		t.Errorf("got a retry of %q, %v; want none offered, because the pivot has no undo", e.Retryable, err)
	}
	plan, err := operator.Retry(t.Context(), answered, "ship")
	if err == nil {
		plan, err = admin.WaitPlan(t.Context(), app.Pool, plan.ID, nil)
	}
	if err != nil || plan.Done != 0 {
		t.Fatalf("got %+v, %v; want a refused retry, because the pivot has no undo", plan, err)
	}
	applied(operator.MarkUndone(t.Context(), answered, "ship"))
	awaitRow(t, app, "daybook.sagas WHERE saga = 'answered' AND state = 'compensated'")
}

func TestHandlerThatOutlastsAShutdownIsUndoneAgain(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool, c := pgtest.New(t), newSlowCarrier(t)
	type trip struct{}
	call := func(f func(context.Context) error) saga.Command[trip] {
		return saga.Call(func(ctx context.Context, _ trip, _ saga.Invocation) (int, error) { return 0, f(ctx) }, nil)
	}
	newApp := func(book func(context.Context) error) *daybook.App {
		return apptest.New(t, pool, func(app *daybook.App) {
			daybook.Command(app, "order.place", daybook.Aggregate(app, apptest.OrderType), apptest.Place.Decide)
			app.Sagas(saga.Define(saga.Process[trip]{
				Name: "trip", Version: 1, Events: apptest.Events, Start: saga.StartOn(func(saga.Event[apptest.Placed]) trip { return trip{} }),
				Steps: []saga.Step[trip]{{Name: "book", Do: call(book), Undo: call(c.cancel)}},
			}))
		})
	}
	old := newApp(c.book)
	livetest.Check(t, old.Migrate(t.Context()))
	running, stop := context.WithCancel(t.Context())
	defer stop()
	stopped := make(chan error, 1)
	go func() { stopped <- old.Run(running) }()
	apptest.PlaceOrder(t, old, "1")
	c.await(t, "the carrier", "ask")
	stop()
	if err := <-stopped; !errors.As(err, new(*dispatch.ShutdownError)) {
		t.Fatalf("got %v, want a ShutdownError", err)
	}
	apptest.Start(t, newApp(func(context.Context) error { return bus.Permanent(errProviderDown) }))
	livetest.Until(t, pool, "the saga compensates", "SELECT state = 'compensated' FROM daybook.sagas")
	c.release()
	c.await(t, "the carrier", "ask", "cancel", "book", "cancel")
}

func TestLateSuccessInAFlowIsUndoneOrStuck(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type (
		book   struct{}
		cancel struct{}
	)
	c := newSlowCarrier(t)
	// The flows undo a failed booking. One that does not end with its undo also undoes a late success.
	define := func(name string, ends bool) saga.Definition {
		return saga.Define(saga.Flow[signup]{
			Name: name, Version: 1, Events: CustomerType.Catalog(), Start: processOf(name).Start,
			Reactions: []saga.Reaction[signup]{
				saga.React(func(s signup, _ saga.Event[Registered], fx *saga.Effects) signup {
					fx.Send("book", name, book{})
					return s
				}),
				saga.ReactReply(func(s signup, r saga.Reply, fx *saga.Effects) signup {
					if !r.Undo {
						fx.Undo("book", name, cancel{})
					} else if ends {
						fx.Compensated()
					}
					return s
				}),
			},
		})
	}
	app := startSignupWith(t, abandonSoon, define("ended", true), func(app *daybook.App) {
		app.Sagas(define("open", false))
		handleWith[book](app, "book", c.book, bus.WithoutKey())
		handleWith[cancel](app, "cancel", c.cancel, bus.WithoutKey())
	})
	awaitRow(t, app, "daybook.sagas WHERE saga = 'ended' AND state = 'compensated'")
	awaitRow(t, app, "daybook.saga_commands WHERE saga = 'open' AND direction = 'undo' AND state = 'done'")
	c.release()
	awaitRow(t, app, "daybook.saga_commands WHERE saga = 'open' AND direction = 'undo' AND intent = 2 AND state = 'done'")
	awaitRow(t, app, "daybook.sagas WHERE saga = 'open' AND stuck = ''")
	awaitRow(t, app, "daybook.sagas WHERE saga = 'ended' AND stuck_step = 'late_book'")
	operator, applied := operate(t, app)
	applied(operator.Answer(t.Context(), admin.Of("ended", "42"), "late_book", admin.HandAnswer{}))
	awaitRow(t, app, "daybook.sagas WHERE saga = 'ended' AND state = 'compensated' AND stuck = ''")
}

// The first process runs the step as the leader, or as the claimant of a leader that lacks its handler.
func TestHandlerThatOutlastsItsLeaseIsUndoneAgain(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type (
		trip   struct{}
		book   struct{}
		cancel struct{}
	)
	for role, expire := range map[string]string{
		"leader":   "UPDATE daybook.segments SET expires_at = now() WHERE consumer = 'commands'; UPDATE daybook.queued_commands SET claimed_until = now()",
		"claimant": "UPDATE daybook.queued_commands SET claimed_until = now()",
	} {
		t.Run(role, func(t *testing.T) {
			t.Parallel()
			pool, c := pgtest.New(t), newSlowCarrier(t)
			var calls atomic.Int32
			bookOnce := func(ctx context.Context) error {
				if calls.Add(1) > 1 {
					return bus.Permanent(errProviderDown)
				}
				return c.book(ctx)
			}
			register := func(app *daybook.App) {
				apptest.RegisterOrders(app)
				handleWith[book](app, "book", bookOnce, bus.WithoutKey())
				handleWith[cancel](app, "cancel", c.cancel, bus.WithoutKey())
				app.Sagas(saga.Define(saga.Process[trip]{
					Name: "trip", Version: 1, Events: apptest.Events, Start: saga.StartOn(func(saga.Event[apptest.Placed]) trip { return trip{} }),
					Steps: []saga.Step[trip]{{
						Name: "book", Do: saga.Send(func(trip) (string, book) { return "a", book{} }), Undo: saga.Send(func(trip) (string, cancel) { return "a", cancel{} }),
					}},
				}))
			}
			if role == "claimant" {
				apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) { apptest.RegisterOrders(app) }))
				livetest.Until(t, pool, "the first App leads", "SELECT EXISTS (SELECT FROM daybook.segments WHERE consumer = 'commands' AND expires_at > now())")
			}
			apptest.PlaceOrder(t, apptest.Start(t, apptest.New(t, pool, register)), "1")
			c.await(t, "the carrier", "ask")
			apptest.Start(t, apptest.New(t, pool, register))
			livetest.Eventually(t, "another process takes over", func() bool {
				if calls.Load() == 1 {
					livetest.Exec(t, pool, expire)
				}
				return calls.Load() > 1
			})
			livetest.Until(t, pool, "the saga compensates", "SELECT state = 'compensated' FROM daybook.sagas")
			c.release()
			c.await(t, "the carrier", "ask", "cancel", "book", "cancel")
		})
	}
}

func TestLateErrorDoesNotUndoALaterAttempt(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	c := newSlowCarrier(t)
	var calls, undos callLog[signup]
	book := func(ctx context.Context, s signup, call saga.Invocation) (signup, error) {
		if calls.add(s, call) == 1 {
			return signup{}, errors.Join(c.book(ctx), ctx.Err())
		}
		return lookedUp, nil
	}
	app := startSignupWith(t, abandonSoon, signupSaga(saga.Step[signup]{
		Name: "book", Do: saga.Call(book, takeResult), Undo: saga.Call(undos.record, nil), Retry: saga.Retry{Attempts: 5, Base: time.Millisecond},
	}))
	awaitRow(t, app, "daybook.sagas WHERE state = 'completed'")
	c.release()
	awaitRow(t, app, "daybook.sagas WHERE stuck = 'dead_letter'")
	operator, applied := operate(t, app)
	applied(operator.Answer(t.Context(), admin.Of("signup", "42"), "late_book", admin.HandAnswer{}))
	awaitRow(t, app, "daybook.sagas WHERE state = 'completed'")
	app.Settle(t)
	if states, _ := undos.all(); slices.Contains(states, lookedUp) {
		t.Errorf("got undos of %v, want none with the result of the attempt that stays", states)
	}
}

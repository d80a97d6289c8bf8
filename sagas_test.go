package daybook_test

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

type awaited struct {
	Order string
	Cents int64
}

// The amounts that decide how an instance of awaitedShop ends. Any other completes it.
const (
	centsDeclined = 1 + iota
	centsLost
	centsPoison
)

var awaitedShop = apptest.WithSagas(saga.Define(saga.Process[awaited]{
	Name: "awaited", Version: 1, Events: apptest.Events,
	Start: saga.StartOn(func(e saga.Event[apptest.Placed]) awaited { return awaited{e.Stream.ID, e.Payload.Cents} }),
	Steps: []saga.Step[awaited]{
		{Name: "charge", Pivot: true, Do: saga.Call(func(_ context.Context, a awaited, _ saga.Invocation) (none struct{}, _ error) {
			switch a.Cents {
			case centsDeclined:
				return none, bus.Refuse("declined", errors.New("the card is declined"))
			case centsLost:
				return none, bus.Permanent(errors.New("the provider is gone"))
			}
			return none, nil
		}, nil)},
		{Name: "ship", Do: saga.Send(func(a awaited) (string, apptest.Ship) {
			if a.Cents == centsPoison {
				panic("the reply to the charge becomes a dead letter")
			}
			return a.Order, apptest.Ship{}
		})},
	},
}))

func limited(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), livetest.Timeout)
	t.Cleanup(cancel)
	return ctx
}

func placeFor(t *testing.T, app *daybook.App, id string, cents int64) eventstore.Token {
	t.Helper()
	reply, err := app.Send(t.Context(), id, apptest.Place{Cents: cents})
	livetest.Check(t, err)
	return reply.Token
}

func TestAwaitSagaServesManyWaitersOnOneConnection(t *testing.T) {
	t.Parallel()
	worker := daybooktest.Start(t, daybook.Config{}, awaitedShop)
	pool, _ := apptest.CountConns(t, worker.Pool)
	api := apptest.New(t, pool, awaitedShop, daybook.API)
	ctx := limited(t)
	_, err := api.Open(ctx)
	livetest.Check(t, err)

	const orders = 100
	var waiters sync.WaitGroup
	for n := range 10 * orders {
		waiters.Go(func() {
			cents := int64(n%orders + 1)
			id := strconv.FormatInt(cents, 10)
			end, err := daybook.AwaitSaga[awaited](ctx, api, "awaited", id)
			want, stuck := saga.Completed, cents == centsLost || cents == centsPoison
			if stuck {
				want = saga.Running
			} else if cents == centsDeclined {
				want = saga.Compensated
			}
			if err != nil || end.Status != want || end.Stuck != stuck || end.State != (awaited{id, cents}) {
				t.Errorf("order %s: got %+v, %v; want it %s, and stuck to be %t", id, end.Progress, err, want, stuck)
			}
			if want != saga.Completed || n >= orders {
				return
			}
			if row, err := apptest.OrderStatus.Get(ctx, worker.Pool, id, projection.AtLeast(end.Token)); err != nil || row.Status != "shipped" {
				t.Errorf("order %s: the view shows %q, %v with the token of the end; want it shipped", id, row.Status, err)
			}
		})
	}
	// This waiter never gets an end, so the shared read is not cancelled, which would replace its connection.
	last, cancel := context.WithCancel(ctx)
	defer cancel()
	cancelled := make(chan error, 1)
	go func() {
		_, err := daybook.AwaitSaga[awaited](last, api, "awaited", "never placed")
		cancelled <- err
	}()
	for n := range int64(orders) {
		placeFor(t, worker.App, strconv.FormatInt(n+1, 10), n+1)
	}
	waiters.Wait()
	if opened := pool.Stat().NewConnsCount(); opened > 2 { // the second one checks an instance that is behind its time
		t.Errorf("the waiters have opened %d connections", opened)
	}
	cancel()
	if err := <-cancelled; !errors.Is(err, context.Canceled) {
		t.Errorf("got %v for an instance that never starts, want the error of the context", err)
	}
}

func TestAwaitSagaWaitsForTheRunOfItsToken(t *testing.T) {
	t.Parallel()
	app := daybooktest.Start(t, daybook.Config{}, awaitedShop)
	want := func(run int, status saga.Status, started ...eventstore.Token) {
		t.Helper()
		end, err := daybook.AwaitSaga[awaited](limited(t), app.App, "awaited", "7", started...)
		if err != nil || end.Run != run || end.Status != status {
			t.Fatalf("got %+v, %v; want run %d to be %s", end.Progress, err, run, status)
		}
	}
	first := placeFor(t, app.App, "7", centsDeclined)
	want(1, saga.Compensated, first)
	want(2, saga.Completed, placeFor(t, app.App, "7", 500))
	want(1, saga.Compensated, first)
	want(2, saga.Completed)

	_, err := daybook.AwaitSaga[string](limited(t), app.App, "awaited", "7")
	apptest.WantError(t, err, "awaited", "not string")
	_, err = daybook.AwaitSaga[awaited](limited(t), app.App, "awaitd", "7")
	apptest.WantError(t, err, "awaitd")
	if _, err := daybook.AwaitSaga[awaited](limited(t), app.App, "awaited", "a\x00b"); !errors.Is(err, daybook.ErrNoInstance) {
		t.Errorf("got %v for a key that no instance can have, want ErrNoInstance", err)
	}
}

func TestAwaitSagaReportsAHeldStart(t *testing.T) {
	t.Parallel()
	app := daybooktest.Start(t, daybook.Config{}, awaitedShop)
	first := placeFor(t, app.App, "7", centsLost) // its run keeps the key
	second := placeFor(t, app.App, "7", 500)
	if end, err := daybook.AwaitSaga[awaited](limited(t), app.App, "awaited", "7", second); !errors.Is(err, daybook.ErrNoInstance) {
		t.Errorf("got %+v, %v for a held start, want ErrNoInstance", end.Progress, err)
	}
	if end, err := daybook.AwaitSaga[awaited](limited(t), app.App, "awaited", "7", first); err != nil || !end.Stuck {
		t.Errorf("got %+v, %v for the first start, want its stuck run", end.Progress, err)
	}
}

func TestAwaitSagaNoticesAnOverdueAnswer(t *testing.T) {
	t.Parallel()
	unanswered := saga.Define(saga.Process[awaited]{
		Name: "awaited", Version: 1, Events: apptest.Events,
		Start: saga.StartOn(func(e saga.Event[apptest.Placed]) awaited { return awaited{Order: e.Stream.ID} }),
		Steps: []saga.Step[awaited]{{
			Name: "pay", Pivot: true, Do: saga.Send(func(a awaited) (string, apptest.Pay) { return a.Order, apptest.Pay{} }),
			Succeeded: []saga.Answer[awaited]{saga.On(func(a awaited, _ saga.Event[apptest.Shipped]) awaited { return a })},
		}},
	})
	app := daybooktest.StartAt(t, time.Date(2026, 5, 4, 9, 0, 0, 0, time.UTC), daybook.Config{}, apptest.WithSagas(unanswered))
	ctx, token := limited(t), placeFor(t, app.App, "7", 500)
	var waiter sync.WaitGroup
	defer waiter.Wait()
	waiter.Go(func() {
		if end, err := daybook.AwaitSaga[awaited](ctx, app.App, "awaited", "7", token); err != nil || !end.Stuck || end.Token.IsZero() {
			t.Errorf("got %+v, %v; want a stuck instance and a token", end, err)
		}
	})
	app.Advance(t, 2*time.Hour)
}

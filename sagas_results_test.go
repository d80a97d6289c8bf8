package daybook_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

type (
	numberDrawn struct{}
	drawNumber  struct{}
	drawInWork  struct{}
	// drawn has a field that JSON would lose.
	drawn struct {
		Number int `json:"-" msgpack:"Number"`
	}
	drawing[R any] struct{ Results []R }
)

var drawType = aggregate.Define("draw", func(n int, _ numberDrawn) int { return n + 1 },
	eventstore.NewCatalog(eventstore.TypeOf[numberDrawn]("draw.drawn")))

func (drawNumber) Decide(int) ([]numberDrawn, error) { return []numberDrawn{{}}, nil }

// drawingShop registers two commands that return result, and a saga that sends both and folds an F from each.
func drawingShop[R, F any](result func(number int) R, fold func(drawing[F], F) drawing[F]) func(*daybook.App) {
	return func(app *daybook.App) {
		apptest.RegisterOrders(app)
		numbers := daybook.Aggregate(app, drawType)
		daybook.Command(app, "draw.number", numbers, drawNumber.Decide, aggregate.Returns(func(_ string, _ []numberDrawn, n int) R { return result(n) }))
		daybook.Transaction(app, "draw.in-work", func(_ context.Context, w *aggregate.Work, _ drawInWork) (R, error) {
			counter := numbers.In(w, "counter")
			counter.Append(numberDrawn{})
			n, err := counter.State()
			return result(n), err
		})
		app.Sagas(saga.Define(saga.Process[drawing[F]]{
			Name: "drawing", Version: 1, Events: apptest.Events,
			Start: saga.StartOn(func(saga.Event[apptest.Placed]) drawing[F] { return drawing[F]{} }),
			Steps: []saga.Step[drawing[F]]{
				{Name: "first", Pivot: true, Do: saga.Send(func(drawing[F]) (string, drawNumber) { return "counter", drawNumber{} }).Then(fold)},
				{Name: "second", Do: saga.Send(func(drawing[F]) (string, drawInWork) { return "counter", drawInWork{} }).Then(fold)},
			},
		}))
	}
}

func keepResult[R any](d drawing[R], result R) drawing[R] {
	return drawing[R]{append(d.Results, result)}
}

func awaitDrawing[R any](t *testing.T, app *daybooktest.App, id string) saga.End[drawing[R]] {
	t.Helper()
	end, err := daybook.AwaitSaga[drawing[R]](limited(t), app.App, "drawing", id, placeFor(t, app.App, id, 500))
	livetest.Check(t, err)
	return end
}

func TestSagaFoldsTheResultsOfItsCommands(t *testing.T) {
	t.Parallel()
	var repeats atomic.Int64
	twice := func(next bus.Handler) bus.Handler { // as a dispatcher does after a crash
		return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
			reply, err := next(ctx, c)
			if err == nil && strings.HasPrefix(c.Type, "draw.") && !reply.Repeated {
				repeats.Add(1)
				return bus.Reply{}, eventstore.ErrUnconfirmed
			}
			return reply, err
		}
	}
	for name, c := range map[string]struct {
		cfg        daybook.Config
		dispatched int
	}{
		"local":      {daybook.Config{Sagas: saga.Config{LocalBudget: livetest.Timeout}}, 0},
		"dispatched": {daybook.Config{Sagas: saga.Config{LocalBudget: -1}}, 2},
		"duplicate":  {daybook.Config{Middleware: []bus.Middleware{twice}}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			app := daybooktest.Start(t, c.cfg, drawingShop(func(n int) drawn { return drawn{n} }, keepResult[drawn]))
			if end := awaitDrawing[drawn](t, app, "1"); end.Status != saga.Completed || fmt.Sprint(end.State.Results) != "[{1} {2}]" {
				t.Errorf("got %+v, want the numbers 1 and 2", end.Progress)
			}
			if got := countRows(t, app.Pool, "daybook.operations"); got != c.dispatched || name == "duplicate" && repeats.Load() != 2 {
				t.Errorf("%d commands were dispatched and %d repeated, want %d dispatched", got, repeats.Load(), c.dispatched)
			}
		})
	}
}

func TestSagaResultOfAnotherTypeFailsAtRegistration(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	app := apptest.New(t, pool, drawingShop(func(n int) drawn { return drawn{n} }, keepResult[int]))
	apptest.WantError(t, app.Migrate(t.Context()), `"first"`, `"second"`, "Then takes a int", "let the function take a daybook_test.drawn")

	app = apptest.New(t, pool, apptest.WithSagas(saga.Define(saga.Process[drawing[int]]{
		Name: "drawing", Version: 1, Events: apptest.Events,
		Start: saga.StartOn(func(saga.Event[apptest.Placed]) drawing[int] { return drawing[int]{} }),
		Steps: []saga.Step[drawing[int]]{
			{Name: "pay", Pivot: true, Do: saga.Send(func(drawing[int]) (string, apptest.Pay) { return "1", apptest.Pay{} }).Then(keepResult[int])},
		},
	})))
	apptest.WantError(t, app.Migrate(t.Context()), "apptest.Pay declares no result", "aggregate.Returns")
}

func TestSagaResultStaysProtected(t *testing.T) {
	t.Parallel()
	type winner struct {
		Customer string `privacy:"subject"`
		Email    string `privacy:"personal"`
	}
	ada := winner{"customer-1", "ada@example.com"}
	app := daybooktest.Start(t, daybook.Config{}, drawingShop(func(int) winner { return ada }, keepResult[winner]))
	if end := awaitDrawing[winner](t, app, "1"); len(end.State.Results) != 2 || end.State.Results[0] != ada || end.State.Results[1] != ada {
		t.Errorf("got %+v, want both results in clear text", end.Progress)
	}
	for _, column := range []string{"data FROM daybook.outbox", "result FROM daybook.operations", "result FROM daybook.outcomes", "data FROM daybook.sagas"} {
		stored := livetest.QueryColumn[[]byte](t, app.Pool, "SELECT "+column)
		if len(stored) == 0 || bytes.Contains(bytes.Join(stored, nil), []byte(ada.Email)) {
			t.Errorf("%s: got %q, want rows without the address", column, stored)
		}
	}
}

func TestSagaNeverRepeatsACommandForItsResult(t *testing.T) {
	t.Parallel()
	tooLarge := func(n int) string {
		if n == 1 {
			return strings.Repeat("x", 2<<20)
		}
		return fmt.Sprint(n)
	}
	app := daybooktest.Start(t, daybook.Config{}, drawingShop(tooLarge, keepResult[string]))
	if end := awaitDrawing[string](t, app, "1"); !end.Stuck {
		t.Fatalf("got an instance that is %s, want it stuck", end.Status)
	}
	operator, instance := admin.Operator{DB: app.Pool, Actor: "operator", Reason: "test"}, admin.Of("drawing", "1")
	applied := func(plan admin.Plan, err error) bool {
		t.Helper()
		livetest.Check(t, err)
		plan, err = admin.WaitPlan(limited(t), app.Pool, plan.ID, nil)
		livetest.Check(t, err)
		return plan.Done == 1
	}
	if applied(operator.Retry(t.Context(), instance, "first")) || applied(operator.Answer(t.Context(), instance, "first", admin.HandAnswer{Refused: true})) {
		t.Fatal("an operator could retry or refuse a command that has succeeded")
	}
	if !applied(operator.Answer(t.Context(), instance, "first", admin.HandAnswer{Type: "result", Payload: json.RawMessage(`"by hand"`)})) {
		t.Fatal("an operator could not supply the result")
	}
	app.Settle(t)
	end, err := daybook.AwaitSaga[drawing[string]](limited(t), app.App, "drawing", "1")
	if err != nil || end.Stuck || fmt.Sprint(end.State.Results) != "[by hand 2]" {
		t.Errorf("got %+v, %v; want the operator's result, and then the second number", end.Progress, err)
	}
}

func TestSagaResultThatCannotBeFoldedIsKept(t *testing.T) {
	t.Parallel()
	app := daybooktest.Start(t, daybook.Config{}, drawingShop(func(n int) int { return n }, func(drawing[int], int) drawing[int] { panic("a bug") }))
	end := awaitDrawing[int](t, app, "1")
	if draws := countRows(t, app.Pool, "daybook.events WHERE type = 'draw.drawn'"); !end.Stuck || !end.Delayed || draws != 1 {
		t.Errorf("got %+v after %d draws, want one draw whose reply is a dead letter", end.Progress, draws)
	}
}

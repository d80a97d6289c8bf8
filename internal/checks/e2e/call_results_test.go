package e2e_test

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

// startCharging runs an App whose saga calls a function, and then ships the order with a local step.
func startCharging(t *testing.T, pool *pgxpool.Pool, calls *atomic.Int32) *daybook.App {
	type state struct{ Order, Receipt string }
	charge := func(context.Context, state, saga.Invocation) (string, error) {
		return strconv.Itoa(int(calls.Add(1))), nil
	}
	return apptest.Start(t, newConfiguredApp(t, pool, withBudget(localBudget), func(app *daybook.App) {
		apptest.RegisterOrders(app)
		app.Sagas(saga.Define(saga.Process[state]{
			Name: "charging", Version: 1, Events: apptest.Events,
			Start: saga.StartOn(func(e saga.Event[apptest.Placed]) state { return state{Order: e.Stream.ID} }),
			Steps: []saga.Step[state]{
				{Name: "charge", Do: saga.Call(charge, func(s state, receipt string) state { return state{s.Order, receipt} }), Pivot: true},
				{Name: "ship", Do: saga.Send(func(s state) (string, apptest.Ship) { return "parcel" + s.Receipt, apptest.Ship{} })},
			},
		}))
	}))
}

// The dispatcher hands the result to the saga, and then loses its checkpoint, as it may in a crash.
func TestCallIsNotRepeatedAfterItsSagaHasTheResult(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool, calls := pgtest.New(t), new(atomic.Int32)
	app := startCharging(t, pool, calls)
	orders := 0
	livetest.Eventually(t, "a result needs no operation", func() bool { // a slow machine may miss the timeout of the hand-over
		orders++
		apptest.PlaceOrder(t, app, strconv.Itoa(orders))
		livetest.Check(t, apptest.WaitIdle(t, app))
		return livetest.QueryValue[int](t, pool, "SELECT count(*) FROM daybook.operations") < orders
	})
	app.Close()
	livetest.Exec(t, pool, "UPDATE daybook.segments SET floor = 0 WHERE consumer = 'commands'")
	livetest.Check(t, apptest.WaitIdle(t, startCharging(t, pool, calls)))

	if got := int(calls.Load()); got != orders {
		t.Errorf("got %d calls for %d orders", got, orders)
	}
	wantLines(t, "results", livetest.QueryColumn[string](t, pool,
		"SELECT state FROM daybook.saga_commands UNION SELECT state FROM daybook.operations UNION SELECT state FROM daybook.sagas ORDER BY 1"), "completed", "done")
	if got := livetest.QueryValue[int](t, pool, "SELECT count(*) FROM daybook.events WHERE stream_id LIKE 'order-parcel_%'"); got != orders {
		t.Errorf("got %d shipments with a receipt for %d orders", got, orders)
	}
}

func TestPausedReplyConsumerHoldsTheResultsOfCalls(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	app := startCharging(t, pool, new(atomic.Int32))
	const setState = "UPDATE daybook.consumers SET state = $1 WHERE consumer = 'saga-charging-replies'"
	livetest.Exec(t, pool, setState, "paused")
	livetest.Until(t, pool, "the consumer stands by", "SELECT expires_at < now() FROM daybook.segments WHERE consumer = 'saga-charging-replies'")
	apptest.PlaceOrder(t, app, "1")
	livetest.Until(t, pool, "the call has a reply", "SELECT EXISTS (SELECT FROM daybook.operations WHERE state = 'done')")
	wantLines(t, "commands", livetest.QueryColumn[string](t, pool, "SELECT step || ' ' || state FROM daybook.saga_commands"), "charge sent")
	livetest.Exec(t, pool, setState, "running")
	livetest.Until(t, pool, "the saga completes", "SELECT state = 'completed' FROM daybook.sagas")
}

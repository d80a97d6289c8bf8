package e2e_test

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/saga"
)

// The payment is in a different stream from the order, so the sagas read past it while the start event is parked. After
// the redrive, the payment must still complete one saga and cancel the other's timer.
func TestRedrivenSagaStartReceivesLaterEvents(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type state struct{ Order string }
	var repaired atomic.Bool
	orderID := func(e saga.Event[apptest.Placed]) string {
		if !repaired.Load() {
			panic("broken")
		}
		return e.Stream.ID
	}
	payment := saga.KeyOf(func(saga.Event[apptest.Paid]) string { return "1" })
	app := daybooktest.Start(t, oneAttempt(), func(app *daybook.App) {
		apptest.RegisterOrders(app)
		app.Sagas(
			saga.Define(saga.Process[state]{
				Name: "delivery", Version: 1, Events: apptest.Events, Start: saga.StartOn(func(e saga.Event[apptest.Placed]) state { return state{orderID(e)} }),
				Steps: []saga.Step[state]{
					{
						Name: "pay", Pivot: true,
						Do:        saga.Send(func(state) (string, apptest.Ship) { return "request", apptest.Ship{} }),
						Succeeded: []saga.Answer[state]{saga.OnKey(payment, func(s state, _ saga.Event[apptest.Paid]) state { return s })},
					},
				},
			}),
			saga.After("reminder", time.Hour, apptest.Events,
				saga.When(func(e saga.Event[apptest.Placed]) (string, apptest.Ship) { return orderID(e), apptest.Ship{} }), saga.Unless(payment)),
		)
	})
	ctx := t.Context()
	apptest.PlaceOrder(t, app.App, "1")
	_, err := app.Send(ctx, "payment", apptest.Pay{})
	livetest.Check(t, err)
	livetest.Until(t, app.Pool, "both sagas have parked the order and passed the payment", `
SELECT (SELECT count(*) = 2 FROM daybook.letters WHERE state = 'parked') AND min(floor) >= (SELECT max(position) FROM daybook.events)
  FROM daybook.segments WHERE consumer IN ('saga-delivery', 'saga-reminder')`)

	repaired.Store(true)
	letters, err := letteradmin.New(app.Pool, deadletter.Config{})
	livetest.Check(t, err)
	for _, consumer := range []string{"saga-delivery", "saga-reminder"} {
		_, err := letters.Redrive(ctx, deadletter.Matching(deadletter.Filter{Consumer: consumer}), deadletter.Options{Actor: "ann", Reason: "test"})
		livetest.Check(t, err)
	}
	livetest.Until(t, app.Pool, "both instances have started", "SELECT count(*) = 2 FROM daybook.sagas")
	app.Settle(t)
	got := livetest.QueryColumn[string](t, app.Pool, "SELECT saga || ' ' || state FROM daybook.sagas ORDER BY saga")
	if want := []string{"delivery completed", "reminder completed"}; !slices.Equal(got, want) {
		t.Errorf("the instances are %q, want %q", got, want)
	}
}

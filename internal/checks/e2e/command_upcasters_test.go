package e2e_test

import (
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/saga"
)

// withCharge registers a command of type C, and a reactor that sends the command for each placed order.
func withCharge[C any](command C, decide func(C, apptest.Order) ([]apptest.Event, error), steps ...eventstore.TypeOption) func(*daybook.App) {
	return func(app *daybook.App) {
		daybook.CommandWith(app, "order.charge", apptest.RegisterOrders(app), decide, bus.Upcasters(steps...))
		app.Sagas(saga.NewReactor("charge", apptest.Events, saga.When(func(e saga.Event[apptest.Placed]) (string, C) { return e.Stream.ID, command })))
	}
}

func TestDeadLetteredCommandIsUpcastOnRedrive(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type before struct{ Amount int }
	type after struct{ Sum int }
	pool := pgtest.New(t)
	app := apptest.Start(t, newImpatientApp(t, pool, withCharge(before{500}, func(before, apptest.Order) ([]apptest.Event, error) { panic("bug") })))
	apptest.PlaceOrder(t, app, "1")
	apptest.WantError(t, apptest.WaitIdle(t, app), "redrive")
	app.Close()

	decide := func(c after, _ apptest.Order) ([]apptest.Event, error) {
		if c.Sum != 500 {
			t.Errorf("charged %d, want 500", c.Sum)
		}
		return []apptest.Event{apptest.Paid{}}, nil
	}
	apptest.WantError(t, apptest.New(t, pool, withCharge(after{}, decide)).Migrate(t.Context()), `RenameField(1, "Amount", "Sum")`)
	apptest.Start(t, apptest.New(t, pool, withCharge(after{}, decide, eventstore.RenameField(1, "Amount", "Sum"))))
	letters, err := letteradmin.New(pool, deadletter.Config{})
	livetest.Check(t, err)
	_, err = letters.Redrive(t.Context(), deadletter.Matching(deadletter.Filter{Consumer: "saga-charge-replies"}), deadletter.Options{Actor: "ann", Reason: "test"})
	livetest.Check(t, err)
	livetest.Until(t, pool, "the order is paid", `SELECT EXISTS (SELECT FROM daybook.events WHERE type = 'order.paid')`)
}

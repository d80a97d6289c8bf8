package e2e_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

func TestCallOutlastsRequestedPauses(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var calls atomic.Int64
	charge := func(context.Context, renewals, saga.Invocation) (int, error) {
		switch n := calls.Add(1); {
		case n <= 4:
			return 0, bus.RetryAfter(5*time.Minute, errors.New("too many requests"))
		case n == 5:
			return 0, errors.New("bad gateway")
		}
		return 0, nil
	}
	app := daybooktest.StartAt(t, time.Now(), daybook.Config{}, func(app *daybook.App) {
		apptest.RegisterOrders(app)
		app.Sagas(saga.Define(saga.Process[renewals]{
			Name: "charge", Version: 1, Events: apptest.Events,
			Start: saga.StartOn(func(e saga.Event[apptest.Placed]) renewals { return renewals{e.Stream.ID} }),
			Steps: []saga.Step[renewals]{{Name: "charge", Do: saga.Call(charge, nil), Pivot: true}},
		}))
	})
	apptest.PlaceOrder(t, app.App, "1")
	app.Advance(t, 30*time.Minute)
	if state := livetest.QueryValue[string](t, app.Pool, "SELECT state FROM daybook.sagas"); state != "completed" || calls.Load() != 6 {
		t.Errorf("the saga is %s after %d calls, want completed after 6", state, calls.Load())
	}
}

package e2e_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/projection"
)

func TestWaitIdleWaitsForPendingRedrive(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var fixed atomic.Bool
	app := daybooktest.Start(t, oneAttempt(), func(app *daybook.App) {
		apptest.RegisterOrders(app)
		app.Project(projection.Projection{Name: "handler", Version: 1, ForeignTables: true, Events: apptest.Events, Handlers: []projection.Handler{
			projection.Handle(func(context.Context, pgx.Tx, projection.Event[apptest.Placed]) error {
				if !fixed.Load() {
					return errors.New("broken")
				}
				return nil
			}),
		}})
	})
	deadLetters, err := letteradmin.New(app.Pool, deadletter.Config{})
	livetest.Check(t, err)
	ctx, all, by := t.Context(), deadletter.Matching(deadletter.Filter{Consumer: "handler"}), deadletter.Options{Actor: "ann"}
	apptest.PlaceOrder(t, app.App, "1")
	apptest.PlaceOrder(t, app.App, "2")
	livetest.Until(t, app.Pool, "both keys are parked", "SELECT count(*) = 2 FROM daybook.parked WHERE state = 'parked'")
	fixed.Store(true)

	// At this rate, the second dead letter is not due before the test ends.
	plan, err := deadLetters.Redrive(ctx, all, deadletter.Options{Actor: "ann", Rate: 0.0001})
	livetest.Check(t, err)
	livetest.Until(t, app.Pool, "the first key is released", "SELECT count(*) = 1 FROM daybook.parked")
	short, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if err := app.WaitIdle(short); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("WaitIdle during a redrive: got %v, want a timeout", err)
	}

	livetest.Check(t, deadLetters.Cancel(ctx, plan.ID, by))
	apptest.WantError(t, app.WaitIdle(ctx), "daybook deadletter redrive")

	_, err = deadLetters.Redrive(ctx, all, by)
	livetest.Check(t, err)
	livetest.Check(t, app.WaitIdle(ctx))
}

func TestWaitIdleNamesAFailedHandler(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, onFailure := range []projection.OnFailure{projection.Park, projection.Stop} {
		app := daybooktest.Start(t, daybook.Config{Projections: projection.Config{OnFailure: onFailure, Attempts: 2}}, func(app *daybook.App) {
			apptest.RegisterOrders(app)
			app.Project(projection.Projection{Name: "broken", Version: 1, ForeignTables: true, Events: apptest.Events, Handlers: []projection.Handler{
				projection.Handle(func(context.Context, pgx.Tx, projection.Event[apptest.Placed]) error {
					return errors.New("no such currency")
				}),
			}})
		})
		apptest.PlaceOrder(t, app.App, "1")
		err := apptest.WaitIdle(t, app.App)
		apptest.WantError(t, err, `"broken"`, "order.placed", "no such currency")
		if errors.Is(err, context.DeadlineExceeded) {
			t.Error("WaitIdle waited for work that needs an operator")
		}
	}
}

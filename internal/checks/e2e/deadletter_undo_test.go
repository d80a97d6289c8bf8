package e2e_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

// Each consumer fails on Placed, has no handler for Paid, and handles Shipped. A discard can therefore be undone after
// Paid, but not after Shipped.
func TestUndoIgnoresEventsWithoutAHandler(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	app := daybooktest.Start(t, oneAttempt(), func(app *daybook.App) {
		apptest.RegisterOrders(app)
		app.Project(projection.Projection{Name: "handler", Version: 1, ForeignTables: true, Events: apptest.Events, Handlers: []projection.Handler{
			projection.Handle(func(context.Context, pgx.Tx, projection.Event[apptest.Placed]) error { return errors.New("broken") }),
			projection.Handle(func(context.Context, pgx.Tx, projection.Event[apptest.Shipped]) error { return nil }),
		}})
		broken := saga.When(func(saga.Event[apptest.Placed]) (string, apptest.Pay) { panic("broken") })
		app.Sagas(saga.NewReactor("reactor", apptest.Events, broken, saga.When(func(saga.Event[apptest.Shipped]) (string, apptest.Pay) { return "other", apptest.Pay{} })))
	})
	letters, err := letteradmin.New(app.Pool, deadletter.Config{})
	livetest.Check(t, err)
	ctx, opts := t.Context(), deadletter.Options{Actor: "ann", Reason: "test"}
	apptest.PlaceOrder(t, app.App, "1")
	livetest.Until(t, app.Pool, "both consumers have a dead letter", "SELECT count(*) = 2 FROM daybook.letters WHERE state = 'parked'")
	page, err := letters.List(ctx, deadletter.Filter{})
	livetest.Check(t, err)
	if err := app.WaitIdle(ctx); err == nil || !slices.ContainsFunc(page.Letters, func(l deadletter.Letter) bool {
		return strings.Contains(err.Error(), "`daybook deadletter redrive "+l.ID.String()+"`")
	}) {
		t.Errorf("WaitIdle names no dead letter to redrive: %v", err)
	}
	discardAndSend := func(command any) {
		for _, l := range page.Letters {
			_, err := letters.Discard(ctx, deadletter.One(l.ID), opts)
			livetest.Check(t, err)
		}
		_, err := app.Send(ctx, "1", command)
		livetest.Check(t, err)
		app.Settle(t)
	}

	discardAndSend(apptest.Pay{})
	for _, l := range page.Letters {
		if err := letters.Undo(ctx, l.ID, opts); err != nil {
			t.Fatalf("%s: %v", l.Consumer, err)
		}
	}
	discardAndSend(apptest.Ship{})
	for _, l := range page.Letters {
		apptest.WantError(t, letters.Undo(ctx, l.ID, opts), "has taken effect since")
	}
}

package e2e_test

import (
	"context"
	"sync"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

// The provider can tell that both attempts are one piece of work, so the late one needs no operator.
func TestRetryOfAnAbandonedPivotKeepsItsID(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type ship struct{}
	c := newSlowCarrier(t)
	var ids sync.Map
	slowOnce := func(ctx context.Context) error {
		command, _ := bus.CommandFrom(ctx)
		if _, known := ids.LoadOrStore(command.ID, true); known {
			return nil
		}
		return c.book(ctx)
	}
	pivot := saga.Step[signup]{Name: "ship", Do: saga.Send(func(signup) (string, ship) { return "", ship{} }), Pivot: true}
	app := startSignupWith(t, abandonSoon, saga.Define(processOf("twice", pivot)), func(app *daybook.App) {
		handleWith[ship](app, "ship", slowOnce, bus.WithoutKey())
	})
	awaitRow(t, app, "daybook.sagas WHERE stuck_step = 'ship'")
	operator, applied := operate(t, app)
	applied(operator.Retry(t.Context(), admin.Of("twice", "42"), ""))
	awaitRow(t, app, "daybook.sagas WHERE state = 'completed'")
	c.release()
	c.await(t, "the carrier", "ask", "book")
	awaitRow(t, app, "daybook.sagas WHERE state = 'completed' AND stuck = ''")
}

package e2e_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

func TestPivotThatRanTwiceIsReported(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type ship struct{}
	c := newSlowCarrier(t)
	var calls atomic.Int32
	slowOnce := func(ctx context.Context) error {
		if calls.Add(1) > 1 {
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
	awaitRow(t, app, "daybook.sagas WHERE stuck_step = 'late_ship'")
	e, err := admin.Explain(t.Context(), app.Pool, "twice", "42")
	if err != nil || len(e.Problems) != 1 || len(e.Problems[0].Commands) != 1 || !strings.Contains(e.Problems[0].Commands[0], "saga answer") {
		t.Fatalf("got %+v, %v; want an answer as the only remedy", e.Problems, err)
	}
	applied(operator.Answer(t.Context(), admin.Of("twice", "42"), "late_ship", admin.HandAnswer{}))
	awaitRow(t, app, "daybook.sagas WHERE state = 'completed' AND stuck = ''")
}

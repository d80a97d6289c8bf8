package e2e_test

import (
	"errors"
	"strings"
	"sync"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
)

func withProjection(p projection.Definition) func(*daybook.App) {
	return func(app *daybook.App) {
		apptest.RegisterOrders(app)
		app.Project(p)
	}
}

// reshapedStatus returns version 2 of the order status view. Its row type is incompatible with that of version 1.
func reshapedStatus(beforeFold func()) projection.View[string, int64] {
	return projection.View[string, int64]{Name: apptest.OrderStatus.Name, Version: 2, Events: apptest.Events, Folds: []projection.Fold[string, int64]{
		projection.On(projection.ByStream, func(_ int64, e projection.Event[apptest.Placed]) int64 { beforeFold(); return e.Payload.Cents }),
	}}
}

func awaitHealth(t *testing.T, app *daybook.App, ready bool, state, reason string) {
	t.Helper()
	livetest.Eventually(t, "the App is "+state+" "+reason, func() bool {
		h := app.Health(t.Context())
		return h.Ready == ready && h.State == state && strings.Contains(h.Reason, reason)
	}, func() string { return app.Health(t.Context()).Reason })
}

func TestReadinessAndWaitIdleFollowARebuild(t *testing.T) {
	t.Parallel()
	testscale.Long(t)
	pool := pgtest.New(t)
	old := apptest.Start(t, apptest.New(t, pool, withProjection(apptest.OrderStatus)))
	apptest.PlaceOrder(t, old, "1")
	livetest.Check(t, apptest.WaitIdle(t, old))

	gate := make(chan struct{})
	release := sync.OnceFunc(func() { close(gate) })
	defer release()
	next := reshapedStatus(func() { <-gate })
	api := apptest.Start(t, apptest.New(t, pool, withProjection(next), daybook.API))
	awaitHealth(t, api, false, "unavailable", "no worker")
	worker := apptest.Start(t, apptest.New(t, pool, withProjection(next), daybook.Workers))
	awaitHealth(t, api, false, "unavailable", "reads fail")
	awaitHealth(t, old, true, "running", "")
	if _, err := next.Get(t.Context(), pool, "1"); !errors.As(err, new(*projection.RebuildingError)) {
		t.Errorf("Get during the rebuild: got %v, want a RebuildingError", err)
	}

	release()
	livetest.Check(t, apptest.WaitIdle(t, api))
	if cents := livetest.QueryValue[int](t, pool, "SELECT value FROM readmodels.order_status"); cents != 500 {
		t.Errorf("after WaitIdle, SQL readers see %d cents", cents)
	}
	for _, app := range []*daybook.App{old, api, worker} {
		awaitHealth(t, app, true, "running", "")
	}
}

func TestAFailedRebuildKeepsTheNewReleaseUnready(t *testing.T) {
	t.Parallel()
	testscale.Long(t)
	pool := pgtest.New(t)
	old := apptest.Start(t, apptest.New(t, pool, withProjection(apptest.OrderStatus)))
	apptest.PlaceOrder(t, old, "1")
	livetest.Check(t, apptest.WaitIdle(t, old))

	app := daybook.New(pool, daybook.Config{Roles: []daybook.Role{daybook.Projections}, Projections: projection.Config{Attempts: 1, OnFailure: projection.Stop}})
	app.Project(reshapedStatus(func() { panic("faulty fold") }))
	awaitHealth(t, apptest.Start(t, app), false, "unavailable", "position 1")
	apptest.WantError(t, apptest.WaitIdle(t, app), "order_status", "position 1")
	livetest.Check(t, apptest.WaitIdle(t, old))
	apptest.WantStatus(t, pool, apptest.OrderStatus, "1", "placed")
}

func TestAppRebuildsAnInlineView(t *testing.T) {
	t.Parallel()
	testscale.Long(t)
	pool, view := pgtest.New(t), apptest.StatusView("inline_status")
	view.Inline = true
	app := apptest.Start(t, apptest.New(t, pool, withProjection(view)))
	apptest.PlaceOrder(t, app, "1")
	livetest.Exec(t, pool, "UPDATE readmodels.inline_status_v1 SET status = 'wrong'")
	ops := admin.New(pool, "")
	apptest.WantError(t, ops.Pause(t.Context(), view.Name, 0), "is inline")
	livetest.Check(t, ops.Rebuild(t.Context(), view.Name))
	livetest.Check(t, apptest.WaitIdle(t, app))
	apptest.WantStatus(t, pool, view, "1", "placed")
}

package e2e_test

import (
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

func TestSuspensionOfATenantPostponesTheEndOfAPause(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type state struct{ Until time.Time }
	end := time.Now().Add(72 * time.Hour).UTC().Truncate(time.Second)
	pool := pgtest.New(t)
	app := apptest.Start(t, apptest.NewWithTenants(t, pool, apptest.WithSagas(saga.Define(saga.Process[state]{
		Name: "rest", Version: 1, Events: apptest.Events,
		Start: saga.StartOn(func(saga.Event[apptest.Placed]) state { return state{end} }),
		Steps: []saga.Step[state]{{Name: "grace", Do: saga.Until(func(s state) time.Time { return s.Until })}},
	}))))
	_, err := app.Send(apptest.AddTenant(t, app, "acme"), "1", apptest.Place{Cents: 1})
	livetest.Check(t, err)
	livetest.Check(t, apptest.WaitIdle(t, app))

	livetest.Check(t, app.Tenants().Suspend(t.Context(), "acme", "ann", "unpaid"))
	livetest.Exec(t, pool, `UPDATE daybook.timers SET set_at = set_at - interval '1 day'`)
	livetest.Exec(t, pool, `UPDATE daybook.tenants SET since = since - interval '1 hour'`)
	livetest.Check(t, app.Tenants().Resume(t.Context(), "acme", "ann", "paid"))

	e, err := admin.Explain(t.Context(), pool, "rest", "acme/1")
	livetest.Check(t, err)
	if got := e.Now[0].Until; got.Sub(end) < time.Hour || e.Stuck || !strings.Contains(e.Awaits, got.Format(time.RFC3339)) {
		t.Errorf("the pause ends at %v, want an hour after %v: %s", got, end, e)
	}
}

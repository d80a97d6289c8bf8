package e2e_test

import (
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

func TestStartReportsAChangedOptional(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type state struct{ Order string }
	byOrder := saga.KeyOf(func(e saga.Event[apptest.Paid]) string { return e.Stream.ID })
	p := saga.Process[state]{
		Name: "checkout", Version: 1, Events: apptest.Events,
		Start: saga.StartOn(func(e saga.Event[apptest.Placed]) state { return state{e.Stream.ID} }),
		Steps: []saga.Step[state]{{
			Name: "tip", Do: saga.Wait[state](), Earlier: saga.CountEarlier, Deadline: time.Hour, NothingToUndo: "only waits",
			Succeeded: []saga.Answer[state]{saga.OnKey(byOrder, func(s state, _ saga.Event[apptest.Paid]) state { return s })},
		}},
	}
	pool := pgtest.New(t)
	app, _ := deploySagas(t, pool, saga.Define(p))
	apptest.PlaceOrder(t, app, "1")
	livetest.Check(t, apptest.WaitIdle(t, app))
	app.Close()

	p.Steps[0].Optional = true
	apptest.WantError(t, apptest.New(t, pool, apptest.WithSagas(saga.Define(p))).Migrate(t.Context()), "saga-steps-changed", "the field Optional")
}

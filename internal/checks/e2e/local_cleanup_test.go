package e2e_test

import (
	"context"
	"log/slog"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/saga"
)

// A local step gives its instance an event before the saga reads it. That event starts another instance too, and fails there.
func TestCleanupSparesTheStartThatALocalStepHasCaused(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type renewal struct{ Order string }
	pool := pgtest.New(t)
	run := func(fixed bool, during func(*daybook.App)) {
		cfg := withBudget(localBudget)
		cfg.MaxConns = apptest.FewConns
		cfg.Logger = slog.New(slog.DiscardHandler)
		cfg.Sagas.Attempts = 1
		app := daybook.New(pool, cfg)
		defer app.Close()
		apptest.RegisterOrders(app)
		app.Sagas(saga.Define(saga.Process[renewal]{
			Name: "renewal", Version: 1, Events: apptest.Events,
			Start: saga.StartOn(func(e saga.Event[apptest.Placed]) renewal {
				if e.Stream.ID == "next" && !fixed {
					panic("a bug")
				}
				return renewal{e.Stream.ID}
			}),
			Steps: []saga.Step[renewal]{{
				Name: "renew", NothingToUndo: "it is the only step",
				If:        func(r renewal) bool { return r.Order == "first" },
				Do:        saga.Send(func(renewal) (string, apptest.Place) { return "next", apptest.Place{Cents: 500} }),
				Succeeded: []saga.Answer[renewal]{saga.On(func(r renewal, _ saga.Event[apptest.Placed]) renewal { return r })},
			}},
		}))
		livetest.Check(t, app.Migrate(t.Context()))
		livetest.Check(t, app.Run(t.Context(), func(context.Context) error {
			during(app)
			return nil
		}))
	}
	run(false, func(app *daybook.App) {
		apptest.PlaceOrder(t, app, "other")
		apptest.PlaceOrder(t, app, "first")
		livetest.Until(t, pool, "the next order is a dead letter", `SELECT EXISTS (SELECT FROM daybook.letters WHERE state = 'parked')`)
		livetest.Until(t, pool, "both instances have ended", `SELECT count(ended_at) = 2 FROM daybook.sagas`)
	})
	livetest.Exec(t, pool, `UPDATE daybook.sagas SET ended_at = ended_at - interval '1 year'`)
	run(true, func(*daybook.App) {
		livetest.Until(t, pool, "the saga has cleaned up", `SELECT NOT EXISTS (SELECT FROM daybook.sagas WHERE key = 'other')`)
		letters, err := letteradmin.New(pool, deadletter.Config{})
		livetest.Check(t, err)
		_, err = letters.Redrive(t.Context(), deadletter.Matching(deadletter.Filter{Consumer: "saga-renewal"}), deadletter.Options{Actor: "ann", Reason: "fixed"})
		livetest.Check(t, err)
		livetest.Until(t, pool, "the redrive has ended", `SELECT NOT EXISTS (SELECT FROM daybook.parked)`)
	})
	if got := livetest.QueryValue[int](t, pool, `SELECT count(*) FROM daybook.sagas WHERE key = 'next'`); got != 1 {
		t.Errorf("the redriven event has started %d instances, want 1", got)
	}
}

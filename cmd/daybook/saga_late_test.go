package main

import (
	"slices"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

func TestWhyShowsAnAnswerAfterTheDeadline(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type order struct{}
	byOrder := saga.KeyOf(func(e saga.Event[apptest.Paid]) string { return e.Stream.ID })
	paid := []saga.Answer[order]{saga.OnKey(byOrder, func(o order, _ saga.Event[apptest.Paid]) order { return o })}
	checkout := saga.Define(saga.Process[order]{
		Name: "checkout", Version: 1, Events: apptest.Events,
		Start: saga.StartOn(func(saga.Event[apptest.Placed]) order { return order{} }),
		Steps: []saga.Step[order]{{Name: "webhook", Do: saga.Wait[order](), Earlier: saga.CountEarlier, Deadline: time.Millisecond, NothingToUndo: "only waits", Succeeded: paid}},
	})
	pool := pgtest.New(t)
	app := apptest.Start(t, apptest.New(t, pool, apptest.WithSagas(checkout)))
	apptest.PlaceOrder(t, app, "812")
	livetest.Until(t, pool, "the deadline ends the saga", `SELECT count(ended_at) = 1 FROM daybook.sagas`)
	why := "saga why checkout 812 --database " + pgtest.URL(pool)
	wantRun(t, why, 0, "! late ")
	_, err := app.Send(t.Context(), "812", apptest.Pay{})
	livetest.Check(t, err)
	livetest.Check(t, apptest.WaitIdle(t, app))
	wantRun(t, why, 0, " late ", "webhook: order.paid, when the step was")
}

func TestIgnoredEventsAreLateOnlyAfterATimer(t *testing.T) {
	t.Parallel()
	ignored := []admin.Entry{{Kind: "ignored", Step: "pay", Text: "card.declined", Position: "7"}}
	got := describeLateInputs(slices.Concat(ignored, []admin.Entry{{Kind: "timer"}}, slices.Repeat(ignored, shownLateInputs+2)))
	want := append(slices.Repeat([]string{"0001-01-01T00:00:00Z pay: card.declined (ignored)"}, shownLateInputs), "and 2 more in the history")
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

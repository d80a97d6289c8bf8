package e2e_test

import (
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

func TestWaitDeclaresWhetherEarlierAnswersCount(t *testing.T) {
	t.Parallel()
	wait := func(name string, earlier saga.EarlierAnswers) saga.Definition {
		type answers = []saga.Answer[prepaid]
		return saga.Define(saga.Process[prepaid]{
			Name: name, Version: 1, Events: apptest.Events, Start: saga.StartOn(newPrepaid),
			Steps: []saga.Step[prepaid]{{
				Name: "payment", Do: saga.Wait[prepaid](), Earlier: earlier, Deadline: 1000 * time.Hour, NothingToUndo: "only waits",
				Succeeded: answers{saga.OnKey(saga.KeyOf(paidFor), func(s prepaid, _ saga.Event[apptest.Paid]) prepaid { return s })},
				Refused: answers{saga.OnKey(saga.KeyOf(func(e saga.Event[apptest.Shipped]) string { return e.Stream.ID }),
					func(s prepaid, _ saga.Event[apptest.Shipped]) prepaid { return s })},
			}},
		})
	}
	pool := pgtest.New(t)
	app, stop := runSagaRelease(t, pool, daybook.Config{}, wait("counts", saga.CountEarlier), wait("ignores", saga.IgnoreEarlier))
	place := apptest.Place{Cents: 5}
	sendEach(t, t.Context(), app, "for-elsewhere", apptest.Pay{})
	sendEach(t, t.Context(), app, "elsewhere", place)
	sendEach(t, t.Context(), app, "later", place, apptest.Pay{})
	sendEach(t, t.Context(), app, "refused", apptest.Ship{}, place)
	sendEach(t, t.Context(), app, "same", apptest.Pay{}, place)
	livetest.Check(t, apptest.WaitIdle(t, app))
	stop()

	wantColumn(t, pool, "SELECT saga || ': ' || string_agg(state, ' ' ORDER BY key) FROM daybook.sagas GROUP BY saga ORDER BY saga",
		"counts: completed completed compensated completed",
		"ignores: running completed running running")
	wantColumn(t, pool, dropCountsSQL)
}

func TestUndeclaredEarlierAnswerIsHeld(t *testing.T) {
	t.Parallel()
	cancelUnpaid := func(key saga.Key[apptest.Paid]) saga.Definition {
		return saga.After("cancel-unpaid", time.Millisecond, apptest.Events,
			saga.When(func(e saga.Event[apptest.Placed]) (string, apptest.Ship) { return e.Stream.ID, apptest.Ship{} }), saga.Unless(key))
	}
	pool := pgtest.New(t)
	cfg := daybook.Config{Sagas: saga.Config{Poll: 20 * time.Millisecond}}
	app, stop := runSagaRelease(t, pool, cfg, cancelUnpaid(saga.KeyOf(paidFor)))
	for _, order := range []string{"counted", "declared", "skipped"} {
		sendEach(t, t.Context(), app, "for-"+order, apptest.Pay{})
		sendEach(t, t.Context(), app, order, apptest.Place{Cents: 5})
	}
	livetest.Until(t, pool, "each instance is stuck, and its timer waits", "SELECT count(*) = 3 FROM daybook.sagas WHERE stuck <> '' AND held = 2")
	why, err := admin.Explain(t.Context(), pool, "cancel-unpaid", "counted")
	livetest.Check(t, err)
	if !strings.Contains(why.Text, ".Earlier(saga.CountEarlier)") || !strings.Contains(why.Problems[0].Remedy, "meant for this run") {
		t.Errorf("got %+v, want the line to write and the remedy", why.Problems)
	}

	operator := admin.Operator{DB: pool, Actor: "operator", Reason: "test"}
	_, err = operator.Retry(t.Context(), admin.Of("cancel-unpaid", "counted"), "")
	livetest.Check(t, err)
	_, err = operator.Skip(t.Context(), admin.Of("cancel-unpaid", "skipped"))
	livetest.Check(t, err)
	livetest.Until(t, pool, "two instances have ended", "SELECT count(ended_at) = 2 FROM daybook.sagas")
	stop()

	runSagaRelease(t, pool, cfg, cancelUnpaid(saga.KeyOf(paidFor).Earlier(saga.CountEarlier)))
	livetest.Until(t, pool, "the declaration ends the third", "SELECT bool_and(ended_at IS NOT NULL AND stuck = '' AND held = 0) FROM daybook.sagas")
	wantColumn(t, pool, "SELECT key FROM daybook.saga_commands", "skipped")
}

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
	var log livetest.LogBuffer
	app, stop := runSagaRelease(t, pool, daybook.Config{Logger: log.Logger()},
		wait("counts", saga.CountEarlier), wait("ignores", saga.IgnoreEarlier), wait("undeclared", 0))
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
		"ignores: running completed running running",
		"undeclared: completed completed running running")
	wantColumn(t, pool, dropCountsSQL, "undeclared early 1", "undeclared early 1")
	var warnings string
	for line := range strings.Lines(log.String()) {
		if strings.Contains(line, "WARN") && strings.Contains(line, "saga.CountEarlier") && strings.Contains(line, "saga.IgnoreEarlier") {
			warnings += line
		}
	}
	for _, key := range []string{"elsewhere", "refused", "same"} {
		if strings.Count(warnings, "key="+key) != 1 {
			t.Errorf("want one warning about %q:\n%s", key, warnings)
		}
	}
}

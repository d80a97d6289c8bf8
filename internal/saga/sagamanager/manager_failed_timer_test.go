package sagamanager

import (
	"strings"
	"sync/atomic"
	"testing"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

// A timer that used up its attempts keeps its instance stuck, despite other inputs, until it is retried or cancelled.
func TestFailedTimerKeepsInstanceStuck(t *testing.T) {
	t.Parallel()
	type state struct{ Pokes int }
	var fixed atomic.Bool
	key := saga.KeyOf(func(e saga.Event[poked]) string { return e.Payload.Key })
	d := saga.Define(saga.Flow[state]{
		Name: "script", Version: 1, Events: scriptEvents, Start: saga.StartOn(func(saga.Event[opened]) state { return state{} }),
		Reactions: []saga.Reaction[state]{
			saga.React(func(s state, _ saga.Event[opened], fx *saga.Effects) state { fx.After("soon", 0); return s }),
			saga.ReactKey(key, func(s state, e saga.Event[poked], fx *saga.Effects) state {
				s.Pokes++
				if len(e.Payload.Ops) > 0 {
					fx.Cancel("soon")
				}
				return s
			}),
			saga.ReactTimer("soon", func(s state, fx *saga.Effects) state {
				if !fixed.Load() {
					panic("a bug")
				}
				fx.Complete()
				return s
			}),
		},
	})
	w := newScriptFixture(t, d)
	w.start(w.manager(fastConfig(), d))
	stuck := func(key, want string) {
		t.Helper()
		w.awaitValue("the stuck reason of "+key, want, "SELECT stuck FROM daybook.sagas WHERE key = $1", key)
	}
	w.open("x")
	w.open("y")
	stuck("x", flow.DeadLetter)
	stuck("y", flow.DeadLetter)
	w.poke("x")
	w.poke("y")
	w.awaitValue("the answers in the history", "2", "SELECT count(DISTINCT key)::text FROM daybook.saga_history WHERE kind = 'answered'")
	stuck("x", flow.DeadLetter)
	e, err := admin.Explain(t.Context(), w.pool, "script", "x")
	if err != nil || !e.Stuck || len(e.Problems) != 1 || !strings.Contains(e.Sentence, "timer soon failed 3 times") {
		t.Errorf("got error %v, stuck %v, problems %+v; want one problem about the timer", err, e.Stuck, e.Problems)
	}
	w.poke("y", "cancel")
	stuck("y", "")
	fixed.Store(true)
	w.awaitPlan(w.plan(flow.ActionRetry, "", "", "x"))
	w.awaitValue("the state of x", "completed", "SELECT state FROM daybook.sagas WHERE key = 'x'")
	stuck("x", "")
}

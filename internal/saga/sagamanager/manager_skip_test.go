package sagamanager

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

// startWithFailingInput creates an instance that is stuck because its first buffered input fails.
func (w *scriptFixture) startWithFailingInput(key string) {
	w.t.Helper()
	w.open(key)
	w.awaitInputs(key, 1, "opened")
	w.awaitPlan(w.plan(flow.ActionPause, "", "", key))
	w.poke(key, "fail")
	w.poke(key, "send two")
	w.awaitValue("the buffered inputs", "2", "SELECT held::text FROM daybook.sagas WHERE key = $1", key)
	w.awaitPlan(w.plan(flow.ActionResume, "", "", key))
	w.awaitValue("the stuck reason", "dead_letter", "SELECT stuck FROM daybook.sagas WHERE key = $1", key)
}

// An operator can retry a failing buffered input, or drop it permanently with skip or cancel. The history records the
// drop, and the later inputs are applied.
func TestOperatorSkipsFailingInput(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1))
	stop := w.start(w.manager(fastConfig(), script(1)))
	for _, c := range []struct{ action, sees string }{
		{flow.ActionSkip, "opened; poked"},
		{flow.ActionCancel, "opened; action cancel send three; poked"},
	} {
		w.startWithFailingInput(c.action)
		if got := w.awaitPlan(w.plan(flow.ActionAnswer, "send none", "", c.action)); !strings.Contains(got, "comes first") {
			t.Errorf("got plan result %s, want a refusal because of the buffered input", got)
		}
		if got := w.awaitPlan(w.plan(flow.ActionRetry, "", "", c.action)); !strings.HasPrefix(got, "1 done") {
			t.Errorf("got plan result %s, want 1 done", got)
		}
		step := ""
		if c.action == flow.ActionCancel {
			step = "send three"
		}
		if got := w.awaitPlan(w.plan(c.action, step, "", c.action)); !strings.HasPrefix(got, "1 done") {
			t.Errorf("got plan result %s, want 1 done", got)
		}
		w.awaitInputs(c.action, 1, c.sees)
		if got := w.column(c.action, 1, "stuck || held"); got != "0" {
			t.Errorf("got stuck reason and buffered count %s, want none and 0", got)
		}
		if got := w.queryText("SELECT text || actor || reason FROM daybook.saga_history WHERE key = $1 AND kind = 'ignored' AND actor <> ''", c.action); got != "script.poked was skipped because processing it failedadabecause" {
			t.Errorf("got history text %q, want a note of the skip with actor and reason", got)
		}
		if got := w.column(c.action, 1, "entries"); got != w.queryText("SELECT count(*)::text FROM daybook.saga_history WHERE key = $1", c.action) {
			t.Errorf("the instance counts %s history entries, which differs from the table", got)
		}
		if got := w.awaitPlan(w.plan(flow.ActionSkip, "", "", c.action)); !strings.Contains(got, "no buffered input is failing") {
			t.Errorf("got plan result %s, want a refusal because no input fails", got)
		}
	}
	stop()
	// A skipped event is not applied when it is redelivered.
	w.rewind("script")
	w.start(w.manager(fastConfig(), script(1)))
	w.open("z")
	w.awaitInputs("z", 1, "opened")
	if got := w.inputs(flow.ActionSkip, 1); got != "opened; poked" {
		t.Errorf("got inputs %s, want the skipped event to stay skipped", got)
	}
}

// A failing buffered input replaces the instance's stuck reason. The earlier reason returns once the input is dropped.
func TestFailingInputReplacesStuckReason(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type state struct{}
	var fixed atomic.Bool
	key := saga.KeyOf(func(e saga.Event[poked]) string { return e.Payload.Key })
	ops := func(fx *saga.Effects, all []string) {
		for _, op := range all {
			switch op {
			case "timer":
				fx.After("soon", 0)
			case "send":
				fx.Send("one", "a", state{})
				fx.Stuck("one", "outcome unknown")
			case "fail":
				panic("a bug")
			}
		}
	}
	d := saga.Define(saga.Flow[state]{
		Name: "script", Version: 1, Events: scriptEvents, Start: saga.StartOn(func(saga.Event[opened]) state { return state{} }),
		Reactions: []saga.Reaction[state]{
			saga.React(func(s state, e saga.Event[opened], fx *saga.Effects) state { ops(fx, e.Payload.Ops); return s }),
			saga.ReactKey(key, func(s state, e saga.Event[poked], fx *saga.Effects) state { ops(fx, e.Payload.Ops); return s }),
			saga.ReactTimer("soon", func(s state, fx *saga.Effects) state {
				if !fixed.Load() {
					panic("a bug")
				}
				fx.Complete()
				return s
			}),
			saga.ReactCancel(func(s state, fx *saga.Effects) state { fx.Compensated(); return s }),
		},
	})
	w := newScriptFixture(t, d)
	w.start(w.manager(fastConfig(), d))
	const reason = "SELECT stuck || ' ' || stuck_step || ' ' || held || ' ' || substr(stuck_text, 1, 25) FROM daybook.sagas WHERE key = $1"
	const fails = "dead_letter  %d what was kept for it fail"
	for _, c := range []struct {
		key, first string
		buffered   []string
		before     string // the stuck state before the input fails
		after      string // the stuck state after the input is dropped
	}{
		{"step", "send", []string{"fail", "none"}, "dead_letter one 0 outcome unknown", "dead_letter one 0 outcome unknown"},
		{"timer", "timer", []string{"fail", "none"}, "dead_letter  0 timer soon failed 3 times", "dead_letter  0 timer soon failed 3 times"},
		{"at once", "none", []string{"send", "fail", "none"}, "  0 ", "dead_letter one 0 outcome unknown"},
		{"cancel", "send", []string{"fail", "none"}, "dead_letter one 0 outcome unknown", "  0 "},
	} {
		w.open(c.key, c.first)
		w.awaitValue("the initial stuck state", c.before, reason, c.key)
		w.awaitPlan(w.plan(flow.ActionPause, "", "", c.key))
		for _, op := range c.buffered {
			w.poke(c.key, op)
		}
		w.awaitValue("the buffered inputs", fmt.Sprint(len(c.buffered)), "SELECT held::text FROM daybook.sagas WHERE key = $1", c.key)
		w.awaitPlan(w.plan(flow.ActionResume, "", "", c.key))
		w.awaitValue("the stuck state for the failing input", fmt.Sprintf(fails, 2), reason, c.key)
		e, err := admin.Explain(t.Context(), w.pool, "script", c.key)
		if err != nil || len(e.Problems) == 0 || !strings.Contains(e.Problems[0].Text, "a bug") || !strings.Contains(strings.Join(e.Problems[0].Commands, "; "), "daybook saga skip") {
			t.Errorf("got error %v and problems %+v, want the panic and the skip command", err, e.Problems)
		}
		action := flow.ActionSkip
		if c.key == "cancel" {
			action = flow.ActionCancel
		}
		for _, a := range []string{flow.ActionRetry, action} {
			if got := w.awaitPlan(w.plan(a, "", "", c.key)); !strings.HasPrefix(got, "1 done") {
				t.Errorf("%s, %s: got plan result %s, want 1 done", c.key, a, got)
			}
		}
		w.awaitValue("the final stuck state", c.after, reason, c.key)
		if got := w.column(c.key, 1, "entries"); got != w.queryText("SELECT count(*)::text FROM daybook.saga_history WHERE key = $1", c.key) {
			t.Errorf("the instance counts %s history entries, which differs from the table", got)
		}
	}
	fixed.Store(true)
	w.awaitPlan(w.plan(flow.ActionRetry, "", "", "timer"))
	w.awaitValue("the state after the timer's retry", "completed", "SELECT state FROM daybook.sagas WHERE key = 'timer'")
}

// A failing buffered timer cannot be skipped, because the instance might never get another input.
func TestTimersCannotBeSkipped(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type state struct{}
	var broken atomic.Bool
	pay := func(version int) saga.Definition {
		return saga.Define(saga.Process[state]{
			Name: "script", Version: version, Events: scriptEvents, Start: saga.StartOn(func(saga.Event[opened]) state { return state{} }),
			Steps: []saga.Step[state]{{
				Name: "pay", Deadline: time.Hour,
				Do:        saga.Send(func(state) (string, state) { return "a", state{} }),
				Succeeded: []saga.Answer[state]{saga.On(func(s state, _ saga.Event[answered]) state { return s })},
				Undo: saga.Send(func(state) (string, state) {
					if broken.Load() {
						panic("a bug")
					}
					return "a", state{}
				}),
			}},
		})
	}
	w := newScriptFixture(t, pay(1))
	stop := w.start(w.manager(fastConfig(), pay(1)))
	w.open("x")
	w.awaitValue("the deadline", "1", "SELECT count(*)::text FROM daybook.timers")
	stop()
	stop = w.start(w.manager(fastConfig(), pay(2)))
	w.makeTimersDue(1)
	w.awaitValue("the buffered inputs", "timer", "SELECT coalesce(string_agg(kind, ' '), '') FROM daybook.saga_inputs")
	stop()
	broken.Store(true)
	w.start(w.manager(fastConfig(), pay(1), pay(2)))
	w.awaitValue("the stuck reason", "dead_letter", "SELECT stuck FROM daybook.sagas")
	if got := w.awaitPlan(w.plan(flow.ActionSkip, "", "", "x")); !strings.Contains(got, "the failing input is timer pay/deadline") {
		t.Errorf("got plan result %s, want a refusal that names the timer", got)
	}
	if got := w.column("x", 1, "stuck || held"); got != "dead_letter1" {
		t.Errorf("got stuck reason and buffered count %s, want dead_letter and 1", got)
	}
	broken.Store(false)
	w.awaitPlan(w.plan(flow.ActionRetry, "", "", "x"))
	w.awaitValue("the instance", "compensating 0", "SELECT state || ' ' || held FROM daybook.sagas")
}

// Cancelling an instance drops the buffered timers that the reaction cancels. Any other failing timer stays.
func TestCancelDropsBufferedTimers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1))
	w.start(w.manager(fastConfig(), script(1)))
	const reason = "SELECT held || ' ' || stuck FROM daybook.sagas WHERE key = $1"
	for _, c := range []struct {
		key     string
		first   bool // the timer is the first buffered input
		cancels string
		left    string
	}{
		{"behind", false, "cancel all", "0 "},
		{"behind it", false, "cancel do fail", "0 "},
		{"first", true, "cancel do fail", "0 "},
		{"stays", true, "send three", "1 dead_letter"},
		{"over", true, "complete", "0 "},
	} {
		w.open(c.key)
		w.awaitInputs(c.key, 1, "opened")
		w.awaitPlan(w.plan(flow.ActionPause, "", "", c.key))
		w.poke(c.key, "script fail")
		w.poke(c.key, "fail")
		w.awaitValue("the buffered inputs", "2", "SELECT held::text FROM daybook.sagas WHERE key = $1", c.key)
		w.awaitPlan(w.plan(flow.ActionResume, "", "", c.key))
		w.awaitInputs(c.key, 1, "opened; poked")
		w.awaitValue("the failing event and the timer are buffered", "2 dead_letter", reason, c.key)
		if c.first {
			w.awaitPlan(w.plan(flow.ActionSkip, "", "", c.key))
			w.awaitValue("only the timer is buffered", "1 dead_letter", reason, c.key)
		}
		if got := w.awaitPlan(w.plan(flow.ActionCancel, c.cancels, "", c.key)); !strings.HasPrefix(got, "1 done") {
			t.Errorf("got plan result %s, want 1 done", got)
		}
		w.awaitValue("the remaining inputs", c.left, reason, c.key)
		w.awaitInputs(c.key, 1, "opened; poked; action cancel "+c.cancels)
		if got := w.queryInt("SELECT count(*) FROM daybook.saga_inputs WHERE key = $1", c.key); fmt.Sprint(got) != c.left[:1] {
			t.Errorf("%s has the wrong number of buffered inputs: %d", c.key, got)
		}
	}
}

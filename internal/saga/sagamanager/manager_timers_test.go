package sagamanager

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/runtime"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga/admin"
)

var noon = time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC)

// pauseFirstClaim returns a configuration that pauses after the first claim of timers. It closes claimed at that point,
// and continues when the test closes resume.
func pauseFirstClaim() (cfg Config, claimed, resume chan struct{}) {
	claimed, resume = make(chan struct{}), make(chan struct{})
	var once sync.Once
	cfg = fastConfig()
	cfg.Lease = 10 * time.Second // the claim must outlast the pause
	cfg.Probe = func(point string) {
		if point == "claimed" {
			once.Do(func() {
				close(claimed)
				<-resume
			})
		}
	}
	return cfg, claimed, resume
}

// A timer that was already claimed when its instance ended is counted as ignored, and is not an error.
func TestTimerOfEndedInstanceIsIgnored(t *testing.T) {
	t.Parallel()
	w := newScriptFixture(t, script(1))
	cfg, claimed, ended := pauseFirstClaim()
	m := w.manager(cfg, script(1))
	w.start(m)
	w.open("x", "timer late 1ms")
	<-claimed
	w.poke("x", "complete")
	w.awaitValue("the final state", "completed", "SELECT state FROM daybook.sagas")
	close(ended)
	livetest.Eventually(t, "the timer is counted", func() bool { return m.Totals(runtime.TimersIgnored)[0] == 1 })
	if got := w.inputs("x", 1); got != "opened; poked" {
		t.Errorf("got inputs %q, want no timer", got)
	}
	if fired, failed := m.Totals(runtime.TimersFired)[0], m.Totals(runtime.TimersFailed)[0]; fired != 0 || failed != 0 {
		t.Errorf("got %d fired and %d failed timers, want none", fired, failed)
	}
	if got := w.column("x", 1, "stuck"); got != "" {
		t.Errorf("got stuck reason %s, want none", got)
	}
}

// Simultaneous timers of one instance all fire. A timer whose reaction fails is retried with backoff, and then the
// instance is stuck until an operator retries.
func TestSimultaneousTimers(t *testing.T) {
	t.Parallel()
	w := newScriptFixture(t, script(1))
	m := w.manager(fastConfig(), script(1))
	w.start(m)
	w.open("x", "timer a 1ms", "timer b 1ms", "script fail", "timer c 1ms", "timer d 1ms", "timer e 1ms")
	w.awaitValue("the stuck reason", "dead_letter", "SELECT stuck FROM daybook.sagas")
	livetest.Eventually(t, "the other timers have fired", func() bool {
		got := w.inputs("x", 1)
		for _, name := range []string{"a", "b", "c", "d", "e"} {
			if strings.Count(got, "timer "+name) != 1 {
				return false
			}
		}
		return strings.Count(got, "timer") == 5
	}, func() string { return w.inputs("x", 1) })
	if got := w.column("x", 1, "stuck_text"); !strings.Contains(got, "timer do fail failed 3 times") || !strings.Contains(got, "as the script says") {
		t.Errorf("got stuck text %q, want the timer's error", got)
	}
	if got := w.queryText("SELECT string_agg(kind || ' ' || text, ', ') FROM daybook.saga_history WHERE kind = 'stuck'"); !strings.Contains(got, "failed 3 times") {
		t.Errorf("got history %q, want the timer's failure", got)
	}
	livetest.Eventually(t, "the commit is counted", func() bool { return m.Totals(runtime.TimersFailed)[0] > 0 })
	if m.Totals(runtime.TimersFailed)[0] != 1 {
		t.Errorf("got %d failed timers, want 1", m.Totals(runtime.TimersFailed)[0])
	}
	w.plan(flow.ActionRetry, "nothing", "", "x")
	w.awaitValue("the timer has failed again", "2", "SELECT count(*)::text FROM daybook.saga_history WHERE kind = 'stuck'")
	// Simulate a fix of the code.
	w.exec("UPDATE daybook.timers SET name = replace(name, 'do fail', 'do complete')")
	w.plan(flow.ActionRetry, "nothing", "", "x")
	w.awaitValue("the final state", "completed", "SELECT state FROM daybook.sagas")
}

// A timer whose effects the database rejects is treated like one whose reaction fails: it is retried, and then the
// instance is stuck with the error.
func TestUnwritableTimerMakesInstanceStuck(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1))
	w.exec("ALTER TABLE sent ADD CONSTRAINT no_poison CHECK (step <> 'poison')")
	m := w.manager(fastConfig(), script(1))
	w.start(m)
	w.open("x", "script send poison", "timer other 1ms")
	w.awaitValue("the stuck reason", "dead_letter", "SELECT stuck FROM daybook.sagas")
	w.awaitInputs("x", 1, "opened; timer other")
	want := "timer do send poison failed 3 times: "
	why, err := admin.Explain(t.Context(), w.pool, "script", "x")
	if err != nil {
		t.Fatal(err)
	}
	if !why.Stuck || why.Reason != flow.DeadLetter || !strings.Contains(why.Text, want) || !strings.Contains(why.Text, "no_poison") {
		t.Errorf("got stuck %v, reason %q, text %q; want dead_letter with the constraint's name", why.Stuck, why.Reason, why.Text)
	}
	if got := w.queryText("SELECT string_agg(text, '') FROM daybook.saga_history WHERE kind = 'stuck'"); !strings.Contains(got, want) {
		t.Errorf("got history %q, want the timer's failure", got)
	}
	livetest.Eventually(t, "the commit is counted", func() bool { return m.Totals(runtime.TimersFailed)[0] > 0 })
	if n := m.Totals(runtime.TimersFailed)[0]; n != 1 {
		t.Errorf("got %d failed timers, want 1", n)
	}
	w.exec("ALTER TABLE sent DROP CONSTRAINT no_poison")
	w.plan(flow.ActionRetry, "nothing", "", "x")
	w.awaitValue("the sent commands", "1", "SELECT count(*)::text FROM sent")
	w.awaitValue("the stuck reason", "", "SELECT stuck FROM daybook.sagas")
}

// A database outage uses up no attempts of a timer, however long it lasts.
func TestTimersSurviveDatabaseOutage(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, code := range []string{"57014", "40001", "53300", "58030", "08006"} {
		t.Run(code, func(t *testing.T) {
			t.Parallel()
			w := newScriptFixture(t, script(1))
			w.exec("CREATE SEQUENCE tries")
			w.exec(`CREATE FUNCTION is_away() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN PERFORM nextval('tries'); RAISE EXCEPTION 'away' USING ERRCODE = '` + code + `'; END $$`)
			w.exec("CREATE TRIGGER away BEFORE INSERT ON sent FOR EACH ROW EXECUTE FUNCTION is_away()")
			cfg := fastConfig()
			cfg.Attempts = 2
			w.start(w.manager(cfg, script(1)))
			w.open("x", "script send one")
			livetest.Eventually(t, "the timer was tried more than Attempts times", func() bool { return w.queryInt("SELECT last_value FROM tries") > 2 })
			if got := w.queryText("SELECT sum(attempts)::text FROM daybook.timers") + w.column("x", 1, "stuck"); got != "0" {
				t.Errorf("got attempts and stuck reason %s, want 0 and none", got)
			}
			w.exec("DROP TRIGGER away ON sent")
			w.awaitValue("the sent commands", "1", "SELECT count(*)::text FROM sent")
		})
	}
}

// Cancelling a timer is harmless if it is not set, is already cancelled, or is about to fire.
func TestCancelledTimers(t *testing.T) {
	t.Parallel()
	w := newScriptFixture(t, script(1))
	cfg, reached, cancelled := pauseFirstClaim()
	m := w.manager(cfg, script(1))
	w.start(m)
	w.open("x", "cancel never", "cancel never", "timer firing 1ms", "timer other 1h")
	<-reached
	w.poke("x", "cancel firing", "cancel never")
	w.awaitInputs("x", 1, "opened; poked")
	w.poke("x", "cancel firing", "cancel other", "timer set 1ms", "cancel set")
	w.awaitInputs("x", 1, "opened; poked; poked")
	close(cancelled)
	livetest.Eventually(t, "the timer is counted", func() bool { return m.Totals(runtime.TimersIgnored)[0] == 1 })
	if got, n := w.inputs("x", 1), w.queryInt("SELECT count(*) FROM daybook.timers"); got != "opened; poked; poked" || n != 0 {
		t.Errorf("got inputs %q and %d timers, want no timer fired or left", got, n)
	}
}

// A timer that is set again fires once, at the latest committed due time.
func TestTimerSetAgain(t *testing.T) {
	t.Parallel()
	w := newScriptFixture(t, script(1))
	m := w.manager(fastConfig(), script(1))
	w.start(m)
	w.open("x", "timer reminder 20ms", "timer reminder 1h")
	w.awaitInputs("x", 1, "opened")
	w.poke("x", "timer reminder 2h", "timer reminder 1h")
	w.awaitInputs("x", 1, "opened; poked")
	w.append("failing", [16]byte{}, poked{"x", []string{"timer reminder 1ms", "fail"}}) // rolled back
	w.awaitValue("the dead letter", "parked", "SELECT coalesce((SELECT state FROM daybook.letters), '')")
	if n := w.queryInt("SELECT count(*) FROM daybook.timers WHERE due_at > clock_timestamp() + interval '50 minutes'"); n != 1 {
		t.Errorf("got %d timers with the committed due time, want 1", n)
	}
	w.poke("x", "timer reminder 1ms")
	w.awaitInputs("x", 1, "opened; poked; poked; timer reminder")
	livetest.Eventually(t, "the timer is counted", func() bool { return m.Totals(runtime.TimersFired)[0] > 0 }) // counted after the commit
	if fired := m.Totals(runtime.TimersFired)[0]; fired != 1 {
		t.Errorf("the timer fired %d times, want 1", fired)
	}
}

// Config.Clock determines due times and stored timestamps.
func TestTimersUseConfiguredClock(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1))
	clock := &manualClock{at: noon}
	cfg := fastConfig()
	cfg.Clock = clock.now
	w.start(w.manager(cfg, script(1)))
	w.open("x", "timer soon 10m", "timer late 20m")
	w.awaitInputs("x", 1, "opened")
	if got := w.column("x", 1, "started_at = '2026-01-02 12:00:00Z' AND changed_at = started_at"); got != "true" {
		t.Error("the instance's timestamps are not from Config.Clock")
	}
	clock.set(noon.Add(599e9))
	clock.awaitPolls(t)
	if got := w.inputs("x", 1); got != "opened" {
		t.Errorf("got inputs %s, want no timer before its due time", got)
	}
	clock.set(noon.Add(601e9))
	w.awaitInputs("x", 1, "opened; timer soon")
	clock.set(noon.Add(1201e9))
	w.awaitInputs("x", 1, "opened; timer soon; timer late")
}

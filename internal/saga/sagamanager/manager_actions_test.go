package sagamanager

import (
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/runtime"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// manualClock is a clock that changes only when the test sets it.
type manualClock struct {
	mu    sync.Mutex
	at    time.Time
	calls int // calls of now since the last set
}

func (c *manualClock) now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls++
	return c.at
}

// awaitPolls waits until the manager has polled a few times at the current time. Each poll reads the clock several
// times.
func (c *manualClock) awaitPolls(t testing.TB) {
	t.Helper()
	livetest.Eventually(t, "the manager has polled", func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.calls >= 40
	})
}

func (c *manualClock) set(to time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.at, c.calls = to, 0
}

// plan stores an operator plan for run 1 of each key, and returns its ID.
func (w *scriptFixture) plan(action, step, arguments string, keys ...string) (id string) {
	w.t.Helper()
	if arguments == "" {
		arguments = "{}"
	}
	id = uuid.NewString()
	w.exec(`WITH p AS (
  INSERT INTO daybook.saga_plans (plan, saga, action, step, arguments, actor, reason, selection, items)
  VALUES ($1::text::uuid, 'script', $2, $3, $4, 'ada', 'because', 'some', $5))
INSERT INTO daybook.saga_plan_items (plan, item, key, run) SELECT $1::text::uuid, u.nth, u.key, 1 FROM unnest($6::text[]) WITH ORDINALITY u(key, nth)`,
		id, action, step, []byte(arguments), len(keys), keys)
	return id
}

// awaitPlan waits until a plan is done, and returns the results of its items.
func (w *scriptFixture) awaitPlan(id string) string {
	w.t.Helper()
	w.awaitValue("the plan's state", "done", "SELECT state FROM daybook.saga_plans WHERE plan = $1::text::uuid", id)
	return w.queryText(`SELECT p.done || ' done, ' || p.refused || ' refused: ' || (SELECT string_agg(i.key || ' ' || i.state || ' ' || i.result, '; ' ORDER BY i.item)
  FROM daybook.saga_plan_items i WHERE i.plan = p.plan) FROM daybook.saga_plans p WHERE p.plan = $1::text::uuid AND p.ended_at IS NOT NULL`, id)
}

func TestManagerExecutesPlans(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1))
	m := w.manager(fastConfig(), script(1))
	for _, key := range []string{"a", "b", "c"} {
		w.open(key, "send one", "stick")
	}
	w.start(m)
	w.awaitValue("the instances", "3", "SELECT count(*)::text FROM daybook.sagas")
	got := w.awaitPlan(w.plan(flow.ActionRetry, "send two", "", "c", "a", "gone"))
	if want := "2 done, 1 refused: c done ; a done ; gone refused it no longer exists"; got != want {
		t.Errorf("plan result: got %s\nwant %s", got, want)
	}
	if got := w.inputs("c", 1); got != "opened; action retry send two" {
		t.Errorf("got inputs %s for c, want its start and the retry", got)
	}
	if got := w.column("c", 1, "stuck"); got != "" {
		t.Errorf("got stuck reason %s for c, want none", got)
	}
	if got := w.queryText("SELECT actor || ': ' || reason FROM daybook.saga_history WHERE key = 'a' AND kind = 'action'"); got != "ada: because" {
		t.Errorf("got actor and reason %s in the history of a, want ada: because", got)
	}
	if got := w.awaitPlan(w.plan(flow.ActionCancel, "refuse", "", "a")); !strings.Contains(got, "0 done, 1 refused: a refused") || !strings.Contains(got, "it refuses") {
		t.Errorf("got plan result %s, want the definition's refusal", got)
	}
	if got := w.awaitPlan(w.plan(flow.ActionMark, "panic", "", "a")); !strings.Contains(got, "panicked") {
		t.Errorf("got plan result %s, want the panic", got)
	}
	if got := w.inputs("a", 1); got != "opened; action retry send two" {
		t.Errorf("got inputs %s for a, want no change by refused actions", got)
	}
	payload, _ := json.Marshal(answered{[]string{"x"}})
	if got := w.awaitPlan(w.plan(flow.ActionAnswer, "complete", fmt.Sprintf(`{"type":"script.answered","payload":%s}`, payload), "b")); !strings.HasPrefix(got, "1 done") {
		t.Errorf("got plan result %s, want 1 done", got)
	}
	if got := w.column("b", 1, "state"); got != "completed" {
		t.Errorf("got state %s for b, want completed", got)
	}
	if got := w.awaitPlan(w.plan(flow.ActionAnswer, "complete", `{"type":"script.unknown","payload":{}}`, "a")); !strings.Contains(got, "script.unknown") {
		t.Errorf("got plan result %s, want an error that names the unknown event type", got)
	}
	livetest.Eventually(t, "the commit is counted", func() bool { return m.Totals(runtime.Acted)[0] >= 7 && m.Totals(runtime.Refused)[0] >= 4 })
	if acted, refused := m.Totals(runtime.Acted)[0], m.Totals(runtime.Refused)[0]; acted != 7 || refused != 4 {
		t.Errorf("got %d items and %d refusals, want 7 and 4", acted, refused)
	}
}

// A plan's rate limit holds across processes.
func TestPlanRateLimit(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1))
	clock := &manualClock{at: noon}
	cfg := fastConfig()
	cfg.Clock = clock.now
	stop := w.start(w.manager(cfg, script(1)))
	for _, key := range []string{"a", "b", "c"} {
		w.open(key)
	}
	w.awaitValue("the instances", "3", "SELECT count(*)::text FROM daybook.sagas")
	stop()
	id := w.plan(flow.ActionRetry, "send two", "", "a", "b", "c")
	w.exec("UPDATE daybook.saga_plans SET rate = 1.0 / 3600")
	for range 2 {
		w.start(w.manager(cfg, script(1)))
	}
	// The plan follows the database's clock, although the managers' clock stands still before its creation.
	done := "SELECT done || ', next in hours: ' || round(extract(epoch FROM next_at - now()) / 3600) FROM daybook.saga_plans"
	for _, want := range []string{"1, next in hours: 1", "2, next in hours: 1"} {
		w.awaitValue("an item is done", want, done)
		clock.awaitPolls(t)
		if got := w.queryText(done); got != want {
			t.Errorf("got progress %q before the next item was due, want %q", got, want)
		}
		w.exec("UPDATE daybook.saga_plans SET next_at = now()")
	}
	if got := w.awaitPlan(id); !strings.HasPrefix(got, "3 done") {
		t.Errorf("got plan result %s, want 3 done", got)
	}
}

// A paused instance buffers its inputs, and applies them in order when it is resumed. Its timers wait, and are
// optionally shifted by the length of the pause.
func TestPauseAndResume(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, shift := range []bool{true, false} {
		t.Run(fmt.Sprint("shift ", shift), func(t *testing.T) {
			t.Parallel()
			w := newScriptFixture(t, script(1))
			clock := &manualClock{at: noon}
			cfg := fastConfig()
			cfg.Clock = clock.now
			m := w.manager(cfg, script(1))
			w.start(m)
			w.open("x", "send one", "timer soon 10m", "timer late 1h")
			w.awaitInputs("x", 1, "opened")
			clock.set(noon.Add(5 * time.Minute))
			pause := func(action, arguments string) string {
				return w.awaitPlan(w.plan(action, "", arguments, "x"))
			}
			if got := pause("pause", ""); !strings.HasPrefix(got, "1 done") {
				t.Fatalf("got plan result %s, want 1 done", got)
			}
			if got := pause("pause", ""); !strings.Contains(got, "paused already") {
				t.Errorf("got plan result %s, want a refusal of the second pause", got)
			}
			if got := pause(flow.ActionCancel, ""); !strings.Contains(got, "resume it first") {
				t.Errorf("got plan result %s, want a refusal because the instance is paused", got)
			}
			one := commandID("script", "x", 1, "one", 1)
			w.answer(one, "send two")
			w.awaitValue("the buffered inputs", "1", "SELECT held::text FROM daybook.sagas")
			w.sender.reply(one, flow.ReplyDone)
			w.awaitValue("the buffered inputs", "2", "SELECT held::text FROM daybook.sagas")
			w.poke("x", "send three")
			w.awaitValue("the buffered inputs", "3", "SELECT held::text FROM daybook.sagas")
			clock.set(noon.Add(30 * time.Minute))
			if got := pause("resume", fmt.Sprintf(`{"shift":%v}`, shift)); !strings.HasPrefix(got, "1 done") {
				t.Fatalf("got plan result %s, want 1 done", got)
			}
			taken := "opened; answered one; reply one done; poked"
			if shift {
				w.awaitInputs("x", 1, taken)
				clock.set(noon.Add(34 * time.Minute))
				clock.awaitPolls(t)
				if got := w.inputs("x", 1); got != taken {
					t.Errorf("got inputs %s, want no timer before its shifted time", got)
				}
				clock.set(noon.Add(35*time.Minute + time.Second)) // its 10 minutes, plus the pause of 25
				w.awaitInputs("x", 1, taken+"; timer soon")
			} else {
				w.awaitValue("the due timer has fired", "true", "SELECT (encode(data, 'escape') LIKE '%timer soon%')::text FROM daybook.sagas")
				w.awaitValue("the buffered inputs", "0", "SELECT held::text FROM daybook.sagas")
				w.awaitValue("the stored inputs", "0", "SELECT count(*)::text FROM daybook.saga_inputs")
			}
			want := map[bool]string{true: "13:25:00", false: "13:00:00"}[shift]
			if got := w.queryText("SELECT to_char(due_at AT TIME ZONE 'UTC', 'HH24:MI:SS') || (visible_at = due_at) FROM daybook.timers"); got != want+"true" {
				t.Errorf("the later timer is due at %s, want %s", got, want)
			}
			if got := w.column("x", 1, "entries"); got != w.queryText("SELECT count(*)::text FROM daybook.saga_history") {
				t.Errorf("the instance counts %s history entries, which differs from the table", got)
			}
		})
	}
}

func TestResumeFiresADueTimerWithoutAPoll(t *testing.T) {
	t.Parallel()
	w := newScriptFixture(t, script(1))
	clock := &manualClock{at: noon}
	cfg := fastConfig()
	cfg.Clock, cfg.Poll = clock.now, maxPoll
	m := w.manager(cfg, script(1))
	w.start(m)
	w.open("x", "timer soon 10m")
	w.awaitInputs("x", 1, "opened")
	act := func(action string) {
		plan := w.plan(action, "", "", "x")
		m.Wake()
		w.awaitPlan(plan)
	}
	act("pause")
	clock.set(noon.Add(30 * time.Minute))
	act("resume")
	w.awaitInputs("x", 1, "opened; timer soon")
}

// A timer that used up its attempts before a pause stays failed after it, until an operator retries.
func TestResumeKeepsFailedTimers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, shift := range []bool{true, false} {
		t.Run(fmt.Sprint("shift ", shift), func(t *testing.T) {
			t.Parallel()
			w := newScriptFixture(t, script(1))
			m := w.manager(fastConfig(), script(1))
			w.start(m)
			w.open("x", "script fail", "timer late 1h")
			w.awaitValue("the stuck reason", "dead_letter", "SELECT stuck FROM daybook.sagas")
			const given = "SELECT visible_at::text || ' ' || attempts FROM daybook.timers WHERE name LIKE '%fail'"
			before := w.queryText(given)
			w.awaitPlan(w.plan("pause", "", "", "x"))
			if got := w.queryText(given); got != before {
				t.Errorf("pausing changed the failed timer from %s to %s", before, got)
			}
			w.awaitPlan(w.plan("resume", "", fmt.Sprintf(`{"shift":%v}`, shift), "x"))
			if got := w.queryText(given); got != before {
				t.Errorf("resuming changed the failed timer from %s to %s", before, got)
			}
			if got := w.queryText("SELECT (visible_at = due_at)::text FROM daybook.timers WHERE name LIKE '%late'"); got != "true" {
				t.Error("the other timer was not resumed")
			}
			w.awaitPlan(w.plan(flow.ActionRetry, "nothing", "", "x"))
			w.awaitValue("the timer has failed again", "2", "SELECT count(*)::text FROM daybook.saga_history WHERE kind = 'stuck'")
		})
	}
}

func (*scripted) Cancellable(*flow.Instance) bool { return true }

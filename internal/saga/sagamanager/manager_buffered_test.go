package sagamanager

import (
	"strings"
	"sync/atomic"
	"testing"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// An instance keeps the version that it started with. While no process has that version, its inputs are buffered. They
// are applied in order when the version returns.
func TestMissingVersionBuffersInputs(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1))
	stop := w.start(w.manager(fastConfig(), script(1)))
	w.open("x", "send one", "timer soon 300ms")
	w.awaitInputs("x", 1, "opened")
	stop()
	// Version 2 does not read the answers of version 1.
	stop = w.start(w.manager(fastConfig(), &scripted{name: "script", version: 2, noAnswers: true}))
	one := commandID("script", "x", 1, "one", 1)
	w.answer(one, "send two")
	w.awaitValue("the stuck reason", "handler_missing", "SELECT stuck FROM daybook.sagas")
	w.poke("x", "send three")
	w.awaitValue("the buffered events", "event, event", "SELECT coalesce(string_agg(kind, ', ' ORDER BY input), '') FROM daybook.saga_inputs WHERE kind = 'event'")
	w.awaitValue("the buffered timers", "1", "SELECT count(*)::text FROM daybook.saga_inputs WHERE kind = 'timer'")
	if got := w.column("x", 1, "stuck_text"); !strings.Contains(got, "version 1") {
		t.Errorf("got stuck text %q, want it to name version 1", got)
	}
	w.open("y", "send one") // starts with the newest version
	w.awaitInputs("y", 1, "opened")
	stop()
	w.start(w.manager(fastConfig(), script(1), script(2)))
	livetest.Eventually(t, "all inputs are applied", func() bool {
		got := w.inputs("x", 1)
		return strings.Contains(got, "timer soon") && strings.Contains(got, "answered one; ") && strings.Contains(got, "poked") &&
			strings.Index(got, "answered one") < strings.Index(got, "poked")
	}, func() string { return w.inputs("x", 1) })
	for _, of := range []string{"x 1 ", "y 2 "} {
		if got := w.column(of[:1], 1, "key || ' ' || version || ' ' || stuck"); got != of {
			t.Errorf("got instance %q, want %q", got, of)
		}
	}
	w.awaitValue("the commands", "one three two", "SELECT string_agg(step, ' ' ORDER BY step) FROM daybook.saga_commands WHERE key = 'x'")
	if n := w.queryInt("SELECT count(*) FROM daybook.saga_inputs"); n != 0 {
		t.Errorf("got %d buffered inputs, want 0", n)
	}
}

// A buffered input that makes the definition fail is not lost. The instance is stuck until the code is fixed.
func TestFailingBufferedInputMakesInstanceStuck(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1))
	broken := &atomic.Bool{}
	m := w.manager(fastConfig(), &scripted{name: "script", version: 1, broken: broken})
	w.start(m)
	w.open("x")
	w.awaitInputs("x", 1, "opened")
	w.awaitPlan(w.plan("pause", "", "", "x"))
	w.poke("x", "send one")
	w.poke("x", "send two")
	w.awaitValue("the buffered inputs", "2", "SELECT held::text FROM daybook.sagas")
	broken.Store(true)
	w.awaitPlan(w.plan("resume", "", "", "x"))
	w.awaitValue("the stuck reason", "dead_letter", "SELECT stuck FROM daybook.sagas")
	if got := w.column("x", 1, "stuck_text"); !strings.Contains(got, "as the script says") {
		t.Errorf("got stuck text %q, want the definition's error", got)
	}
	if got := w.awaitPlan(w.plan(flow.ActionCancel, "", "", "x")); !strings.Contains(got, "refused") || !strings.Contains(got, "as the script says") {
		t.Errorf("got plan result %s, want a refusal with the definition's error", got)
	}
	broken.Store(false)
	w.awaitInputs("x", 1, "opened; poked; poked")
	w.awaitValue("the commands", "one two", "SELECT string_agg(step, ' ' ORDER BY step) FROM daybook.saga_commands")
}

// Buffering preserves every field of an input.
func TestBufferedInputRoundTrip(t *testing.T) {
	t.Parallel()
	w := newScriptFixture(t, script(1))
	w.open("x", "send one")
	page, err := w.store.Log().ReadPage(t.Context(), w.position(0), script(1).filter(), 1)
	if err != nil || len(page.Events) != 1 {
		t.Fatal(err, len(page.Events))
	}
	e := page.Events[0]
	e.Metadata.Headers, e.Metadata.Tenant = map[string]string{"a": "b"}, "acme"
	e.RecordedAt = e.RecordedAt.UTC()
	origin := flow.Origin{ID: commandID("script", "x", 1, "one", 1), Step: "one", Direction: flow.Undo, Intent: 3}
	for _, want := range []flow.Input{
		{Event: &e, ByKey: true, Origin: origin},
		{Reply: &flow.Reply{Command: origin.ID, State: flow.ReplyFailed, Code: "timeout", Reason: "why", At: noon}},
		{Timer: "soon"},
	} {
		stored, err := store.EncodeInput(want, "c")
		if err != nil {
			t.Fatal(err)
		}
		got, causation, err := stored.Decode()
		if err != nil {
			t.Fatal(err)
		}
		mustEqual(t, got, want)
		mustEqual(t, causation, "c")
	}
}

func TestBufferedInputRejectedAtCommit(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1))
	w.exec("ALTER TABLE daybook.saga_commands ADD CHECK (step <> 'bad')")
	w.start(w.manager(fastConfig(), script(1)))
	w.open("x")
	w.awaitInputs("x", 1, "opened")
	w.exec("UPDATE daybook.sagas SET paused_at = now()")
	for _, step := range []string{"one", "bad", "two"} {
		w.poke("x", "send "+step)
	}
	w.awaitValue("the buffered inputs", "3", "SELECT held::text FROM daybook.sagas")
	w.exec("UPDATE daybook.sagas SET paused_at = NULL")
	w.awaitValue("the stuck reason", "dead_letter 2", "SELECT stuck || ' ' || held FROM daybook.sagas")
	mustEqual(t, w.sent(), []string{"one 1"})
}

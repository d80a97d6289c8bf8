package sagamanager

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// A start event after the end starts a new run with its own state and history. This holds after a restart, and for a
// start event in the batch that ends the previous run.
func TestStartAfterEndCreatesNewRun(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1))
	stop := w.start(w.manager(fastConfig(), script(1)))
	w.open("x", "send one")
	w.awaitInputs("x", 1, "opened")
	stop()
	w.start(w.manager(fastConfig(), script(1)))
	// These may arrive in one batch. The first event ends the active run, and the second starts the next.
	w.append("x", uuid.Nil, opened{[]string{"send never", "complete"}}, opened{[]string{"send one"}})
	w.awaitInputs("x", 2, "opened")
	if got := w.inputs("x", 1); got != "opened; opened" {
		t.Errorf("the first run received %q, want both start events", got)
	}
	for run, want := range map[int]string{1: "completed", 2: "running"} {
		if got := w.column("x", run, "state"); got != want {
			t.Errorf("run %d has the wrong state: %s", run, got)
		}
	}
	for run := 1; run <= 2; run++ {
		if n := w.queryInt("SELECT count(*) FROM daybook.saga_commands WHERE key = 'x' AND run = $1 AND command = $2::text::uuid", run,
			commandID("script", "x", run, "one", 1).String()); n != 1 {
			t.Errorf("run %d sent %d commands with its own ID, want 1", run, n)
		}
		if n := w.queryInt("SELECT count(*) FROM daybook.saga_history WHERE key = 'x' AND run = $1", run); n == 0 {
			t.Errorf("run %d has no history", run)
		}
	}
}

// Concurrent start events create one instance, which receives all of them, however many managers run.
func TestConcurrentStartsCreateOneInstance(t *testing.T) {
	t.Parallel()
	w := newScriptFixture(t, script(1))
	for range 3 {
		w.start(w.manager(fastConfig(), script(1)))
	}
	var all sync.WaitGroup
	for range 10 {
		all.Go(func() { w.open("x", "send one") })
	}
	all.Wait()
	w.awaitValue("the events in its history", "10", "SELECT count(DISTINCT event)::text FROM daybook.saga_history WHERE key = 'x'")
	if n := w.queryInt("SELECT count(*) FROM daybook.sagas"); n != 1 {
		t.Errorf("got %d instances, want 1", n)
	}
}

// An event whose reaction panics is parked with the reason, and other instances continue.
func TestPanicParksOnlyItsEvent(t *testing.T) {
	t.Parallel()
	w := newScriptFixture(t, script(1))
	m := w.manager(fastConfig(), script(1))
	w.start(m)
	for n := 1; n <= 10; n++ {
		w.open(fmt.Sprint("i", n))
	}
	for n := 1; n <= 10; n++ {
		op := "send one"
		if n == 3 {
			op = "panic"
		}
		w.append("poke-"+fmt.Sprint(n), uuid.Nil, poked{fmt.Sprint("i", n), []string{op}})
	}
	for n := 1; n <= 10; n++ {
		if n != 3 {
			w.awaitInputs(fmt.Sprint("i", n), 1, "opened; poked")
		}
	}
	w.awaitValue("the dead letter", "parked 3", "SELECT coalesce((SELECT state || ' ' || attempts FROM daybook.letters), '')")
	if got := w.queryText("SELECT errors::text FROM daybook.letters"); !strings.Contains(got, "panicked: as the script says") {
		t.Errorf("got errors %q, want the panic", got)
	}
	if got := w.inputs("i3", 1); got != "opened" {
		t.Errorf("got inputs %q, want only the start event", got)
	}
	livetest.Eventually(t, "degraded health", func() bool {
		h := m.Health(t.Context())
		return h.Ready && h.State == "degraded"
	})
}

// Commands are sent only after the instance is committed, so even an immediate reply finds it.
func TestImmediateReplyFindsInstance(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1))
	cfg := fastConfig()
	cfg.Wake = func() { w.replyAll(context.Background()) } // runs on the goroutine that committed
	w.start(w.manager(cfg, script(1)))
	const n = 100
	for i := range n {
		w.open(fmt.Sprint("i", i), "send one")
	}
	w.awaitValue("the replies", fmt.Sprint(n), "SELECT count(*)::text FROM daybook.sagas WHERE encode(data, 'escape') LIKE '%opened%reply one done%'")
}

// replyAll reports success for every command that has no reply yet.
func (w *scriptFixture) replyAll(ctx context.Context) {
	rows, err := w.pool.Query(ctx, "DELETE FROM sent RETURNING id")
	if err != nil {
		w.t.Error(err)
		return
	}
	ids, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		w.t.Error(err)
	}
	for _, id := range ids {
		w.sender.reply(uuid.MustParse(id), flow.ReplyDone)
	}
}

// testReactor is a reactor that sends one command for each opened event.
type testReactor struct{}

func (testReactor) Name() string                                   { return "again" }
func (testReactor) Version() int                                   { return 1 }
func (testReactor) Validate() error                                { return nil }
func (testReactor) Diagram() string                                { return "" }
func (testReactor) Catalog() *eventstore.Catalog                   { return nil }
func (r testReactor) Parts() (flow.Parts, error)                   { return flow.Parts{Reactor: r}, nil }
func (testReactor) Types() []string                                { return []string{"script.opened"} }
func (testReactor) Decode(e eventstore.RecordedEvent) (any, error) { return scriptEvents.Decode(e) }
func (testReactor) Commands(ctx context.Context, prep flow.Preparer, part flow.EventPart) ([]flow.Command, error) {
	e := part.Event
	c, err := prep.Prepare(ctx, e.Stream.ID, "react")
	c.ID, c.Step, c.Direction, c.Intent = flow.ReactorCommandID("again", e.ID, 0), "react", flow.Do, 1
	return []flow.Command{c}, err
}

// Resetting or losing the checkpoints resends no command and repeats no transition.
func TestRedeliveredEventsHaveNoEffect(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1), testReactor{})
	stop := w.start(w.manager(fastConfig(), script(1), testReactor{}))
	w.open("a", "send one")
	w.awaitInputs("a", 1, "opened")
	w.open("a") // the active run notes this event, so it must not start a run when it is redelivered
	w.awaitInputs("a", 1, "opened; opened")
	w.answer(commandID("script", "a", 1, "one", 1), "send two", "complete")
	w.awaitInputs("a", 1, "opened; opened; answered one")
	w.open("a", "send one")
	w.awaitInputs("a", 2, "opened")
	w.poke("a", "send three")
	w.awaitInputs("a", 2, "opened; poked")
	w.awaitValue("the reactor's commands", "3", "SELECT count(*)::text FROM sent WHERE saga = 'again'")
	for _, loss := range []string{
		"UPDATE daybook.segments SET floor = 0; DELETE FROM daybook.checkpoints",
		"DELETE FROM daybook.segments; DELETE FROM daybook.consumers",
	} {
		stop()
		before := w.sent()
		w.exec(loss)
		if err := install(t.Context(), w.pool, script(1), testReactor{}); err != nil {
			t.Fatal(err)
		}
		stop = w.start(w.manager(fastConfig(), script(1), testReactor{}))
		w.open("b"+fmt.Sprint(len(loss)), "send one")
		w.awaitInputs("b"+fmt.Sprint(len(loss)), 1, "opened")
		w.awaitValue("the reactor's commands", fmt.Sprint(w.queryInt("SELECT count(*) FROM daybook.events WHERE type = 'script.opened'")),
			"SELECT count(*)::text FROM sent WHERE saga = 'again'")
		after := w.sent()
		if !slices.Equal(before, after[:len(before)]) || len(after) != len(before)+2 {
			t.Errorf("want only two new commands; before:\n%v\nafter:\n%v", before, after)
		}
		if got := w.inputs("a", 1) + " | " + w.inputs("a", 2); got != "opened; opened; answered one | opened; poked" {
			t.Errorf("the runs received %s, want no repeated inputs", got)
		}
	}
}

// A run that is reopened for compensation continues alongside the next run of its key.
func TestReopenedRunCoexistsWithNextRun(t *testing.T) {
	t.Parallel()
	w := newScriptFixture(t, script(1))
	w.start(w.manager(fastConfig(), script(1)))
	w.open("x", "send one", "complete")
	w.open("x", "send two")
	w.awaitInputs("x", 2, "opened")
	w.answer(commandID("script", "x", 1, "one", 1), "reopen", "send undo")
	w.awaitInputs("x", 1, "opened; answered one")
	if got := w.column("x", 1, "state || ' ' || reopened || ' ' || (ended_at IS NULL)"); got != "compensating true true" {
		t.Errorf("got %s for the first run, want it compensating, reopened and not ended", got)
	}
	w.poke("x", "complete") // a key selects the latest run
	w.awaitInputs("x", 2, "opened; poked")
	w.answer(commandID("script", "x", 1, "undo", 1), "complete")
	w.awaitValue("the end of the first run", "completed true", "SELECT state || ' ' || (ended_at IS NOT NULL) FROM daybook.sagas WHERE key = 'x' AND run = 1")
}

// A command records its cause, is resent with the same payload, and can be closed.
func TestCommandMetadata(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1))
	w.start(w.manager(fastConfig(), script(1)))
	w.open("x", "send one")
	w.awaitInputs("x", 1, "opened")
	opening := w.queryText("SELECT id::text FROM daybook.events WHERE type = 'script.opened'")
	w.awaitValue("the cause", opening, "SELECT cause FROM sent WHERE step = 'one'")
	one := commandID("script", "x", 1, "one", 1)
	w.poke("x", "script again one")
	w.awaitValue("the copies of the resent command", "2", "SELECT count(*)::text FROM sent WHERE id = $1", one.String())
	if got := w.queryText("SELECT string_agg(DISTINCT encode(data, 'escape'), ' ') FROM sent WHERE id = $1", one.String()); got != `"one"` {
		t.Errorf("got payloads %s, want only the original", got)
	}
	w.poke("x", "close one")
	w.awaitValue("the command is closed", "true", "SELECT closed::text FROM daybook.saga_commands WHERE command = $1::text::uuid", one.String())
	w.poke("x", "complete")
	w.awaitValue("the final state", "completed", "SELECT state FROM daybook.sagas")
	entries := w.queryInt("SELECT entries FROM daybook.sagas")
	if n := w.queryInt("SELECT count(*) FROM daybook.saga_history"); n != entries {
		t.Errorf("got %d history entries, but the instance counts %d", n, entries)
	}
}

package sagamanager

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/runtime"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

// rejectingSender fails to enqueue the step "unfit", and gives the step "nul" a target that the database rejects.
type rejectingSender struct{ *fakeSender }

func (c rejectingSender) Prepare(ctx context.Context, to string, payload any) (flow.Command, error) {
	if payload == "nul" {
		to = "a\x00b"
	}
	return c.fakeSender.Prepare(ctx, to, payload)
}

func (c rejectingSender) Enqueue(ctx context.Context, tx pgx.Tx, saga string, meta []eventstore.Metadata, commands []flow.Command) error {
	for _, command := range commands {
		if command.Step == "unfit" {
			return &eventstore.InvalidError{Field: "target", Value: "unfit", Reason: "is too long", Remedy: "use a shorter one"}
		}
	}
	return c.fakeSender.Enqueue(ctx, tx, saga, meta, commands)
}

// An operator action whose effects cannot be stored changes nothing, and does not block other plans.
func TestUnwritableActionIsRefused(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1))
	m, err := newTestManager(w.pool, w.store.Log(), rejectingSender{w.sender}, fastConfig(), script(1))
	if err != nil {
		t.Fatal(err)
	}
	w.start(m)
	w.open("a", "send one")
	w.awaitInputs("a", 1, "opened")
	before := w.column("a", 1, "revision || ' ' || entries")
	for _, unfit := range []string{"unfit", "nul"} {
		got := w.awaitPlan(w.plan(flow.ActionCancel, "close one, send "+unfit, "", "a"))
		if !strings.HasPrefix(got, "0 done, 1 refused: a refused its effects cannot be written: ") {
			t.Errorf("got plan result %s, want a refusal because the write failed", got)
		}
	}
	if got := w.inputs("a", 1); got != "opened" {
		t.Errorf("got inputs %s, want only the start event", got)
	}
	if got := w.column("a", 1, "revision || ' ' || entries"); got != before {
		t.Errorf("the revision and entry count changed from %s to %s", before, got)
	}
	if got := w.queryText("SELECT string_agg(step || ' ' || closed, ', ') FROM daybook.saga_commands"); got != "one false" {
		t.Errorf("got commands %s, want only the first, still open", got)
	}
	if got := w.awaitPlan(w.plan(flow.ActionRetry, "send two", "", "a")); !strings.HasPrefix(got, "1 done") {
		t.Errorf("got result %s for the next plan, want 1 done", got)
	}
}

// rewind resets the saga's checkpoint to the start of the log.
func (w *scriptFixture) rewind(saga string) {
	w.t.Helper()
	w.exec("UPDATE daybook.segments SET floor = 0 WHERE consumer = $1", store.EventsConsumer(saga))
	w.exec("DELETE FROM daybook.checkpoints WHERE consumer = $1", store.EventsConsumer(saga))
}

// A redelivered event that an earlier run received by key does not reach the next run.
func TestRewindSkipsEventsOfEarlierRun(t *testing.T) {
	t.Parallel()
	w := newScriptFixture(t, script(1))
	stop := w.start(w.manager(fastConfig(), script(1)))
	w.open("x")
	w.poke("x", "send one", "complete")
	w.poke("x") // ignored, because the run has ended
	w.awaitValue("the first run", "completed", "SELECT state FROM daybook.sagas WHERE run = 1")
	w.open("x")
	w.awaitInputs("x", 2, "opened")
	stop()
	w.rewind("script")
	w.start(w.manager(fastConfig(), script(1)))
	w.poke("x", "send two")
	w.awaitInputs("x", 2, "opened; poked")
	if got := w.queryText("SELECT string_agg(step, ' ' ORDER BY step) FROM daybook.saga_commands"); got != "one two" {
		t.Errorf("got commands %s, want one two", got)
	}
}

// rejectsPokes is a scripted machine that neither reads nor decodes poked events.
type rejectsPokes struct{ *scripted }

func (m rejectsPokes) Parts() (flow.Parts, error) { return flow.Parts{Machine: m}, nil }
func (m rejectsPokes) Types() []string            { return []string{"script.answered", "script.opened"} }
func (m rejectsPokes) Decode(e eventstore.RecordedEvent) (any, error) {
	if e.Type == "script.poked" {
		return nil, fmt.Errorf("unknown type %s", e.Type)
	}
	return m.scripted.Decode(e)
}

// A process that has only version 2 buffers an event for an instance of version 1. Version 1 does not read that type,
// so it skips the event.
func TestBufferedEventOfUnreadTypeIsSkipped(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	one := rejectsPokes{script(1)}
	w := newScriptFixture(t, one)
	stop := w.start(w.manager(fastConfig(), one))
	w.open("x", "send one")
	w.awaitInputs("x", 1, "opened")
	stop()
	stop = w.start(w.manager(fastConfig(), script(2)))
	w.poke("x", "send none")
	w.answer(commandID("script", "x", 1, "one", 1), "send two")
	w.awaitValue("the buffered inputs", "2", "SELECT held::text FROM daybook.sagas")
	stop()
	w.start(w.manager(fastConfig(), one))
	w.awaitInputs("x", 1, "opened; answered one")
	if got := w.queryText("SELECT text FROM daybook.saga_history WHERE kind = 'ignored' AND event IS NOT NULL ORDER BY entry LIMIT 1"); got != "script.poked has arrived, but version 1 does not read it" {
		t.Errorf("got history text %q, want a note that the event was skipped", got)
	}
	if got := w.column("x", 1, "stuck || held"); got != "0" {
		t.Errorf("got stuck reason and buffered count %s, want none and 0", got)
	}
	if got := w.column("x", 1, "entries"); got != w.queryText("SELECT count(*)::text FROM daybook.saga_history") {
		t.Errorf("the instance counts %s history entries, which differs from the table", got)
	}
	if got := w.awaitPlan(w.plan(flow.ActionCancel, "send three", "", "x")); !strings.HasPrefix(got, "1 done") {
		t.Errorf("got plan result %s, want 1 done", got)
	}
}

// Any number of instances with failing buffered inputs do not block the others, and they report the error.
func TestFailingInstancesStarveNoOthers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1))
	stop := w.start(w.manager(fastConfig(), script(1)))
	w.open("bad")
	w.open("z")
	w.awaitInputs("z", 1, "opened")
	stop()
	stop = w.start(w.manager(fastConfig(), script(2)))
	w.poke("bad", "fail")
	w.poke("z", "send one")
	w.poke("z", "send two")
	w.awaitValue("the buffered inputs", "3", "SELECT sum(held)::text FROM daybook.sagas")
	stop()
	w.exec(`INSERT INTO daybook.sagas SELECT (jsonb_populate_record(s, jsonb_build_object('key', 'bad' || g))).* FROM daybook.sagas s, generate_series(1, $1::int) g WHERE s.key = 'bad'`, runtime.MaxInputs)
	w.exec(`INSERT INTO daybook.saga_inputs (saga, key, run, kind, body, arrived_at) SELECT saga, 'bad' || g, run, kind, body, arrived_at FROM daybook.saga_inputs, generate_series(1, $1::int) g WHERE key = 'bad'`, runtime.MaxInputs)
	w.start(w.manager(fastConfig(), script(1)))
	w.awaitInputs("z", 1, "opened; poked; poked")
	w.awaitValue("the failing instance's stuck reason", "dead_letter", "SELECT stuck FROM daybook.sagas WHERE key = 'bad'")
	if got := w.column("bad", 1, "stuck_text"); !strings.HasPrefix(got, "what was kept for it failed") || !strings.Contains(got, "as the script says") {
		t.Errorf("got stuck text %q, want the buffered input's error", got)
	}
}

// A buffered timer does not fire if an earlier buffered input cancelled or reset it, even if the inputs span several
// transactions.
func TestCancelledBufferedTimerDoesNotFire(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1))
	clock := &manualClock{at: noon}
	cfg := fastConfig()
	cfg.Clock = clock.now
	stop := w.start(w.manager(cfg, script(1)))
	keys := []string{"cancelled", "anew", "all", "long"}
	for _, key := range keys {
		w.open(key, "timer soon 10m")
		w.awaitInputs(key, 1, "opened")
	}
	stop()
	stop = w.start(w.manager(cfg, script(2)))
	w.poke("cancelled", "cancel soon")
	w.poke("anew", "timer soon 1h")
	w.poke("all", "cancel all")
	many := []any{poked{"long", []string{"cancel soon"}}}
	for range runtime.MaxInputs {
		many = append(many, poked{Key: "long"})
	}
	w.append("pokes", uuid.Nil, many...)
	w.awaitValue("the buffered inputs", fmt.Sprint(3+len(many)), "SELECT sum(held)::text FROM daybook.sagas")
	clock.set(noon.Add(11 * time.Minute))
	w.awaitValue("the timers", "4", "SELECT count(*)::text FROM daybook.saga_inputs WHERE kind = 'timer'")
	stop()
	w.start(w.manager(cfg, script(1)))
	w.awaitValue("the buffered inputs", "0 0", "SELECT sum(held) || ' ' || (SELECT count(*) FROM daybook.saga_inputs) FROM daybook.sagas")
	for _, key := range keys {
		if got := w.inputs(key, 1); strings.Contains(got, "timer") || !strings.HasPrefix(got, "opened; poked") {
			t.Errorf("%s received %s, want the event and no timer", key, got)
		}
	}
}

type (
	billing struct{ Order string }
	bill    struct{ Order string }
)

// A buffered answer is still matched by key, although another step's command caused it.
func TestBufferedAnswerByKey(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	key := saga.KeyOf(func(e saga.Event[poked]) string { return e.Payload.Key })
	define := func(version int) saga.Definition {
		return saga.Define(saga.Process[billing]{
			Name: "billing", Version: version, Events: scriptEvents,
			Start: saga.StartOn(func(e saga.Event[opened]) billing { return billing{e.Stream.ID} }),
			Steps: []saga.Step[billing]{{Name: "both", Together: []saga.Step[billing]{
				{Name: "invoice", Do: saga.Send(func(s billing) (string, bill) { return "a", bill(s) }), NothingToUndo: "a draft"},
				{Name: "pay", Do: saga.Send(func(s billing) (string, bill) { return "b", bill(s) }), NothingToUndo: "a request",
					Succeeded: []saga.Answer[billing]{saga.OnKey(key, func(s billing, _ saga.Event[poked]) billing { return s })}},
			}}},
		})
	}
	w := newScriptFixture(t, define(1))
	stop := w.start(w.manager(fastConfig(), define(1)))
	w.open("x")
	w.awaitValue("the commands", "2", "SELECT count(*)::text FROM daybook.saga_commands")
	stop()
	stop = w.start(w.manager(fastConfig(), define(2)))
	w.append("bank", commandID("billing", "x", 1, "invoice", 1), poked{Key: "x"})
	w.awaitValue("the buffered inputs", "1", "SELECT held::text FROM daybook.sagas")
	stop()
	w.start(w.manager(fastConfig(), define(1)))
	w.awaitValue("the answer", "pay", "SELECT coalesce((SELECT step FROM daybook.saga_history WHERE kind = 'answered'), '')")
}

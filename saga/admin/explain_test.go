package admin

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
)

func waiting(step string, at time.Time) flow.Step {
	return flow.Step{Name: step, State: flow.Waiting, Intent: 1, BeganAt: at, SentAt: at}
}

func done(step string, place int) flow.Step {
	return flow.Step{Name: step, State: flow.Done, Intent: 1, Place: place, BeganAt: noon, SentAt: noon, EndedAt: noon}
}

func TestExplainWaitingInstance(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.addIdleWorkers(after(5))
	w.addInstance(flow.Running, done("reserve-stock", 1), waiting("take-payment", after(5)))
	w.set(`awaits = 'an answer to take-payment (TakePayment to 42)', tenant = 'shop'`)
	id := w.send("take-payment", flow.Do, "TakePayment", "42", after(5))
	w.storeResult(id, "done", "", "", after(6))
	w.receiveResult(id, after(7))
	w.addTimer("take-payment/deadline", "undoes take-payment, then compensates", after(905))
	w.exec(`INSERT INTO daybook.saga_history (saga, key, run, entry, at, kind, step, text) VALUES
		('checkout', '812', 1, 1, $1, 'started', '', ''), ('checkout', '812', 1, 2, $1, 'sent', 'take-payment', 'TakePayment to 42')`, noon)
	e := w.explain(after(185))
	w.wantSentence(e, "", `checkout "812" has been waiting for an answer to take-payment (TakePayment to 42) since 2026-01-02T12:00:05Z (3m); `+
		`TakePayment to 42 (take-payment) was sent at 2026-01-02T12:00:05Z and was executed at 2026-01-02T12:00:06Z; `+
		`next, at 2026-01-02T12:15:05Z (in 12m), timer take-payment/deadline undoes take-payment, then compensates.`)
	if e.String() != e.Sentence || len(e.Done) != 1 || len(e.Now) != 1 || strings.Join(e.ToCome, " ") != "hand-over" || len(e.Timeline) != 2 || e.Timeline[1].Step != "take-payment" {
		t.Errorf("unexpected steps or timeline: %+v", e)
	}
	// The JSON keys are stable API.
	text, err := json.Marshal(e)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{
		`"saga":"checkout"`, `"key":"812"`, `"run":1`, `"runs":1`, `"version":1`, `"kind":"process"`, `"state":"running"`, `"stuck":false`, `"sentence":`,
		`"awaits":`, `"awaits_since":`, `"done":[{"name":"reserve-stock","state":"done"`, `"now":[{"name":"take-payment","state":"waiting"`,
		`"to_come":["hand-over"]`, `"compensated":[]`, `"commands":[{"id":"` + id.String(), `"where":"done"`, `"sent_at":"2026-01-02T12:00:05Z"`,
		`"timers":[{"name":"take-payment/deadline","due_at":"2026-01-02T12:15:05Z","does":`, `"held":0`, `"timeline":[{"entry":1,"at":`, `"earlier":0`,
		`"tenant":"shop"`, `"correlation_id":"c-812"`, `"started_by":"`, `"started_at":`, `"changed_at":`, `"at":"2026-01-02T12:03:05Z"`,
	} {
		if !strings.Contains(string(text), name) {
			t.Errorf("the JSON lacks %s:\n%s", name, text)
		}
	}
	// Explain leaves the settings of the caller's transaction unchanged.
	tx, err := w.pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(t.Context()) }()
	again, err := Explain(t.Context(), tx, "checkout", "812", At(after(185)), OfRun(1), InSchema("daybook"))
	var setting string
	if err2 := tx.QueryRow(t.Context(), `SELECT current_setting('enable_seqscan')`).Scan(&setting); err != nil || err2 != nil || again.Sentence != e.Sentence || setting != "on" {
		t.Errorf("got errors %v and %v, enable_seqscan = %s and sentence %q; want no errors, on and the same sentence", err, err2, setting, again.Sentence)
	}
}

func TestExplainCommandDeliveryState(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.addIdleWorkers(after(5))
	w.exec(`UPDATE daybook.segments SET floor = 0 WHERE consumer = 'commands'`)
	w.addInstance(flow.Running, waiting("take-payment", after(5)))
	first := w.enqueue(uuid.New(), "Other", "42", after(1))
	id := w.send("take-payment", flow.Do, "TakePayment", "42", after(5))
	position := w.enqueue(id, "TakePayment", "42", after(5))
	const prefix = `checkout "812" has been waiting for the result of take-payment since 2026-01-02T12:00:05Z (5s); TakePayment to 42 (take-payment) was sent at 2026-01-02T12:00:05Z and `
	at := func(p int64) string { return eventstore.PositionAt(p).String() }
	w.wantSentence(w.explain(after(10)), "", prefix+`is in the outbox at position `+at(position)+` behind 1 other command, queued or already running.`)

	// With a relay that publishes commands.
	w.addConsumer(relayName, "relay", 2, first, after(3600), after(5))
	w.exec(`INSERT INTO daybook.outbox_tails (consumer, version, topic, partition, position) VALUES ('outbox-relay', 2, 'commands', 1, 1)`)
	w.wantSentence(w.explain(after(10)), "", prefix+`is in the outbox at position `+at(position)+`, waiting for the relay (it may have started earlier).`)
	w.exec(`UPDATE daybook.segments SET floor = $1 WHERE consumer = 'outbox-relay'`, position)
	w.wantSentence(w.explain(after(10)), "", prefix+`is published (position `+at(position)+`), and is queued or already running.`)

	// The command has been dispatched.
	w.exec(`UPDATE daybook.segments SET floor = $1 WHERE consumer = 'commands'`, position)
	w.wantSentence(w.explain(after(10)), "", prefix+`has left the outbox, and its result is unknown.`)
	w.exec(`INSERT INTO daybook.operations (id, type, state, started_at) VALUES ($1, 't', 'running', $2)`, id, after(6))
	w.wantSentence(w.explain(after(10)), "", prefix+`has been running since 2026-01-02T12:00:06Z (4s).`)
	for state, want := range map[string]string{
		"refused": `was refused at 2026-01-02T12:00:07Z (declined: card <b>expired</b>�).`,
		"expired": `has expired at 2026-01-02T12:00:07Z (declined: card <b>expired</b>�).`,
		"failed":  `was given up by the dispatcher at 2026-01-02T12:00:07Z (declined: card <b>expired</b>�).`,
		"done":    `was executed at 2026-01-02T12:00:07Z.`,
	} {
		w.exec(`DELETE FROM daybook.operations`)
		w.storeResult(id, state, "declined", "card <b>expired</b>\x1b", after(7))
		w.wantSentence(w.explain(after(10)), "", prefix+want)
	}
}

func TestExplainRetrying(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.addIdleWorkers(after(5))
	w.addInstance(flow.Running, flow.Step{Name: "take-payment", State: flow.RetryLater, Intent: 2, Attempts: 2, SentAt: after(5), Text: "busy"})
	w.addTimer("take-payment/retry", "sends take-payment again", after(12))
	e := w.explain(after(10))
	w.wantSentence(e, ReasonRetrying, `checkout "812": take-payment has failed twice (busy); attempt 3 is due at 2026-01-02T12:00:12Z; `+
		`next, at 2026-01-02T12:00:12Z (in 2s), timer take-payment/retry sends take-payment again.`)
	w.wantCommands(e, "daybook saga retry checkout 812 --step take-payment --reason WHY")
}

func TestErrorOfARetriedCommandIsToldOnce(t *testing.T) {
	t.Parallel()
	for _, steps := range [][]string{{"reserve"}, {"reserve:tea", "reserve:jam"}} {
		r := &inspection{now: noon, row: instanceRow{saga: "checkout", key: "812", kind: "process", state: string(flow.Running)}}
		for _, name := range steps {
			r.progress.Steps = append(r.progress.Steps, waiting(name, noon))
			r.commands = append(r.commands, CommandInfo{
				Type: "Reserve", Step: name, Direction: string(flow.Do), Intent: 1, SentAt: noon, Where: flow.WhereRunning, Failures: 10, Reason: "busy",
			})
		}
		if e := r.explain(); e.Reason != ReasonRetrying || strings.Count(e.Sentence, "has failed 10 times (busy)") != 1 {
			t.Errorf("got %q, want the error once", e.Sentence)
		}
	}
}

func TestExplainPaused(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.addIdleWorkers(after(5))
	w.addInstance(flow.Running, waiting("take-payment", after(5)))
	w.set(`paused_at = $1, paused_by = 'ann', paused_why = 'stocktaking', held = 2`, after(60))
	w.exec(`INSERT INTO daybook.saga_plans (plan, saga, action, actor, reason, selection, state, items, done, created_at, ended_at) VALUES
		('0190f5fe-7c00-7a00-8000-000000000000', 'checkout', 'pause', 'ann', 'stocktaking', 's', 'done', 1, 1, $1, $1)`, after(59))
	w.exec(`INSERT INTO daybook.saga_plan_items (plan, item, key, run, state, done_at) VALUES ('0190f5fe-7c00-7a00-8000-000000000000', 1, '812', 1, 'done', $1)`, after(60))
	e := w.explain(after(180))
	w.wantSentence(e, ReasonPaused, `checkout "812" has been paused since 2026-01-02T12:01:00Z (2m): it was paused by ann: stocktaking; 2 inputs are buffered until it resumes; `+
		`it has been waiting for the result of take-payment since 2026-01-02T12:00:05Z (2m55s).`)
	w.wantCommands(e, "daybook saga resume checkout 812 --reason WHY")
	if len(e.Actions) != 1 || e.Actions[0].Action != "pause" || e.Actions[0].Actor != "ann" || e.Actions[0].State != "done" || e.Held != 2 {
		t.Errorf("got actions %+v, want one finished pause and 2 buffered inputs", e.Actions)
	}
}

func TestExplainStuck(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name     string
		state    flow.State
		step     flow.Step
		reason   string
		text     string
		sentence string
		commands []string
	}{
		{
			"given up", flow.Running,
			flow.Step{Name: "hand-over", State: flow.Waiting, Intent: 1, SentAt: noon},
			flow.DeadLetter, "panic: nil map",
			`checkout "812" is stuck at hand-over since 2026-01-02T12:00:10Z (1h), dead_letter: panic: nil map.`,
			[]string{
				"daybook saga retry checkout 812 --step hand-over --reason WHY", "daybook saga answer checkout 812 --step hand-over --reason WHY",
				"daybook saga answer checkout 812 --step hand-over --reason WHY --refused", "daybook saga cancel checkout 812 --reason WHY",
			},
		},
		{
			"compensation", flow.Compensating,
			flow.Step{Name: "hand-over", State: flow.UndoFailed, Intent: 1, UndoIntent: 3},
			flow.CompensationFailed, "undoing was refused: closed",
			`checkout "812" is stuck at hand-over since 2026-01-02T12:00:10Z (1h), compensation_failed: undoing was refused: closed; it is being compensated.`,
			[]string{"daybook saga retry checkout 812 --step hand-over --reason WHY", "daybook saga mark checkout 812 --step hand-over --reason WHY"},
		},
		{
			"version", flow.Running,
			flow.Step{Name: "hand-over", State: flow.Done},
			flow.HandlerMissing, "",
			`checkout "812" is stuck since 2026-01-02T12:00:10Z (1h), handler_missing: no running process has version 1 of its definition.`, nil,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t)
			w.addIdleWorkers(after(5))
			w.addInstance(c.state, c.step)
			step := c.step.Name
			if c.reason == flow.HandlerMissing {
				step = ""
			}
			w.markStuck(c.reason, step, c.text, after(10))
			e := w.explain(after(3610))
			w.wantSentence(e, c.reason, c.sentence)
			w.wantCommands(e, c.commands...)
		})
	}
}

// A pause does not change the time since which an instance has been waiting.
func TestExplainStuckAndPaused(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.addIdleWorkers(after(5))
	w.addInstance(flow.Running, flow.Step{Name: "hand-over", State: flow.Refused, Intent: 1, SentAt: noon})
	w.markStuck(flow.DeadLetter, "hand-over", "closed", after(10))
	w.set(`awaits = 'an operator to decide about hand-over', paused_at = $1, paused_by = 'ann', paused_why = 'x', changed_at = $1`, after(60))
	w.wantSentence(w.explain(after(70)), ReasonPaused, `checkout "812" has been paused since 2026-01-02T12:01:00Z (10s): it was paused by ann: x; `+
		`it has been waiting for an operator to decide about hand-over since 2026-01-02T12:00:10Z (1m).`)
}

func TestExplainEndedInstance(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.addInstance(flow.Completed, done("reserve-stock", 1))
	w.set(`ended_at = $1`, after(90))
	w.wantSentence(w.explain(after(3600)), "", `checkout "812" was completed at 2026-01-02T12:01:30Z, after 1m30s.`)
	w.set(`state = 'compensated', progress = $1`, w.progress([]flow.Step{
		{Name: "reserve-stock", State: flow.Undone}, {Name: "take-payment", State: flow.Refused, Text: "card declined"},
	}))
	w.wantSentence(w.explain(after(3600)), "", `checkout "812" was compensated at 2026-01-02T12:01:30Z, after 1m30s, because take-payment was refused (card declined); undone: reserve-stock.`)
	w.set(`progress = $1`, w.progress([]flow.Step{
		{Name: "seat", State: flow.Undone, Place: 1, EndedAt: after(90)},
		{Name: "mail", State: flow.Undone, Place: 2, EndedAt: after(90)},
		{Name: "pay", State: flow.Undone, Place: 3, EndedAt: after(80)},
	}))
	w.wantSentence(w.explain(after(3600)), "", `checkout "812" was compensated at 2026-01-02T12:01:30Z, after 1m30s; undone: pay, mail, seat.`)
	// Once a second run has started, Explain describes that one.
	w.exec(`INSERT INTO daybook.sagas (saga, key, run, version, kind, state, progress, content_type, data, started_by, started_at, changed_at)
		SELECT saga, key, 2, version, kind, 'running', '{}', content_type, data, started_by, $1, $1 FROM daybook.sagas`, after(100))
	w.wantSentence(w.explain(after(160)), "", `checkout "812" run 2 of 2 has been waiting for its next event since 2026-01-02T12:01:40Z (1m).`)
	if e := w.explain(after(160), OfRun(1)); e.Run != 1 || e.Runs != 2 || e.State != "compensated" {
		t.Errorf("got %+v, want compensated run 1 of 2", e)
	}
}

func TestExplainUnknownInstance(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	explainMissing := func(saga, key string, options ...ExplainOption) *NoInstanceError {
		t.Helper()
		_, err := Explain(t.Context(), w.pool, saga, key, options...)
		var missing *NoInstanceError
		if !errors.As(err, &missing) || !errors.Is(err, ErrNoInstance) {
			t.Fatalf("got %v, want a NoInstanceError", err)
		}
		return missing
	}
	if err := explainMissing("checkout", "812"); err.Error() != `saga: no instance "812" of "checkout": no saga has started in this store` {
		t.Error(err)
	}
	w.addInstance(flow.Running)
	if err := explainMissing("checkout", "81"); err.Error() != `saga: no instance "81" of "checkout": the nearest keys are "812"; `+"`daybook saga list checkout` lists all" {
		t.Error(err)
	}
	if err := explainMissing("chekout", "812"); err.Error() != `saga: no instance "812" of "chekout": that saga has no instances; sagas with instances are "checkout"` {
		t.Error(err)
	}
	if err := explainMissing("checkout", "812", OfRun(3)); !strings.HasPrefix(err.Error(), `saga: no run 3 of instance "812"`) {
		t.Error(err)
	}
	w.addIdleWorkers(after(5))
	letter := w.addDeadLetter(store.EventsConsumer("checkout"), 1, "", "order-9", "parked", "order.placed", "", "no account", after(8))
	w.exec(`UPDATE daybook.letters SET stream_id = sequence`)
	if err := explainMissing("checkout", "9"); err.Error() != `saga: no instance "9" of "checkout": its start event may be a dead letter; see `+"`daybook deadletter show "+letter.String()+"`" {
		t.Error(err)
	}
	for _, bad := range [][2]string{{"", "812"}, {"checkout", ""}, {"checkout", "a\x00"}, {"checkout", "\xff"}} {
		if _, err := Explain(t.Context(), w.pool, bad[0], bad[1]); !errors.Is(err, eventstore.ErrInvalid) {
			t.Errorf("%q: got %v, want ErrInvalid", bad, err)
		}
	}
	if _, err := Explain(t.Context(), w.pool, "checkout", "812", OfRun(-1)); !errors.Is(err, eventstore.ErrInvalid) {
		t.Error(err)
	}
	if _, err := Explain(t.Context(), w.pool, "checkout", "812", InSchema("none")); err == nil || !strings.Contains(err.Error(), "daybook migrate") {
		t.Error(err)
	}
	if _, err := Explain(t.Context(), nil, "checkout", "812"); err == nil || !strings.Contains(err.Error(), "db is nil") {
		t.Error(err)
	}
}

// Stored text cannot inject terminal escape sequences, and suggested commands are quoted for the shell.
func TestExplainIsSafeForATerminal(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.addInstance(flow.Running, waiting("pay\x1b[31m", noon))
	w.markStuck(flow.DeadLetter, "pay\x1b[31m", "evil\r\n\x1b[2Jtext\u202e", noon)
	w.set("key = E'a''b\\x1b'")
	e, err := Explain(t.Context(), w.pool, "checkout", "a'b\x1b", At(after(60)))
	if err != nil {
		t.Fatal(err)
	}
	w.wantSentence(e, ReasonDeadLetter, `checkout "a'b\x1b" is stuck at pay�[31m since 2026-01-02T12:00:00Z (1m), dead_letter: evil �[2Jtext�.`)
	if got := e.Problems[0].Commands[0]; got != `daybook saga retry checkout "$(printf 'a\047b\033')" --step "$(printf 'pay\033\13331m')" --reason WHY` {
		t.Errorf("got command %s, want control characters escaped", got)
	}
	w.exec(`UPDATE daybook.sagas SET key = '-x'`)
	if e, err = Explain(t.Context(), w.pool, "checkout", "-x"); err != nil || e.Problems[0].Commands[3] != `daybook saga cancel --reason WHY -- checkout '-x'` {
		t.Errorf("got %v, %+v; want -- before a key that starts with a dash", err, e.Problems)
	}
	for text, want := range map[string]string{"": "''", "a b": "'a b'", "it's": `'it'\''s'`, "plain-1_x/y.z": "plain-1_x/y.z", "-x": "'-x'", "$(rm)": "'$(rm)'"} {
		if got := strings.TrimPrefix(safetext.Command("%s", text), "-- "); got != want {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}

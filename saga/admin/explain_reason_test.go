package admin

import (
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

func TestExplainReplyOverdue(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.addIdleWorkers(after(5))
	w.addInstance(flow.Running, waiting("take-payment", after(5)))
	id := w.send("take-payment", flow.Do, "TakePayment", "42", after(5))
	w.storeResult(id, "done", "", "", after(6))
	w.receiveResult(id, after(7))
	if e := w.explain(after(3605)); e.Reason != "" {
		t.Errorf("after exactly one hour: got %s, want no problem", e)
	}
	e := w.explain(after(3606))
	w.wantSentence(e, ReasonReplyOverdue, `checkout "812" is stuck at take-payment since 2026-01-02T12:00:05Z (1h), reply_overdue: `+
		`TakePayment to 42 (take-payment) was sent at 2026-01-02T12:00:05Z (1h) and was executed at 2026-01-02T12:00:06Z; no answer has arrived.`)
	w.wantCommands(e, "daybook saga retry checkout 812 --step take-payment --reason WHY", "daybook saga answer checkout 812 --step take-payment --reason WHY",
		"daybook saga answer checkout 812 --step take-payment --reason WHY --refused")
	if e := w.explain(after(65), OverdueAfter(time.Minute/2)); e.Reason != ReasonReplyOverdue {
		t.Errorf("with OverdueAfter: got %s, want reply_overdue", e)
	}
	// A step with a deadline is not overdue, however far away the deadline is.
	w.addTimer("take-payment/deadline", "compensates", after(90_000))
	if e := w.explain(after(7200)); e.Reason != "" {
		t.Errorf("with a deadline: got %s, want no problem", e)
	}
	// The answer to an undo can be overdue too.
	w.exec(`DELETE FROM daybook.timers`)
	w.set(`state = 'compensating', progress = $1`, w.progress([]flow.Step{{Name: "take-payment", State: flow.Undoing, Intent: 1, UndoIntent: 1, SentAt: after(10)}}))
	w.send("take-payment", flow.Undo, "Refund", "42", after(10))
	e = w.explain(after(7210))
	w.wantSentence(e, ReasonReplyOverdue, `checkout "812" is stuck at take-payment since 2026-01-02T12:00:10Z (2h), reply_overdue: Refund to 42 (undo of take-payment) was sent at `+
		`2026-01-02T12:00:10Z (2h) and has left the outbox, and its result is unknown; no answer has arrived; it is being compensated.`)
	w.wantCommands(e, "daybook saga retry checkout 812 --step take-payment --reason WHY", "daybook saga mark checkout 812 --step take-payment --reason WHY")
}

// A timer is a problem only when it is more than 30 s overdue.
func TestExplainTimerOverdue(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.addIdleWorkers(after(5))
	w.addInstance(flow.Running, waiting("take-payment", after(5)))
	w.addTimer("take-payment/deadline", "compensates", after(60))
	for _, now := range []time.Time{after(59), after(90)} {
		if e := w.explain(now); e.Reason != "" {
			t.Errorf("at %v: got %s, want no problem", now, e)
		}
	}
	e := w.explain(after(91))
	w.wantSentence(e, ReasonTimerOverdue, `checkout "812" is stuck at take-payment since 2026-01-02T12:01:00Z (31s), timer_overdue: `+
		`timer take-payment/deadline was due at 2026-01-02T12:01:00Z (31s) and has not fired; its manager runs; it compensates.`)
	w.wantCommands(e, "daybook status")
	w.exec(`UPDATE daybook.segments SET expires_at = $1 WHERE consumer = 'saga-checkout'`, after(20))
	if e := w.explain(after(91)); !strings.Contains(e.Text, "its manager is not running in any process") || e.Problems[0].Remedy != "start a process that runs the manager of checkout" {
		t.Errorf("got %s, want a report that no process runs the manager", e)
	}
	// A process has claimed the timer.
	w.exec(`UPDATE daybook.timers SET owner = 'host-2', visible_at = $1`, after(120))
	if e := w.explain(after(119)); e.Reason != "" {
		t.Errorf("claimed timer: got %s, want no problem", e)
	}
	// The timer failed and will be retried.
	w.exec(`UPDATE daybook.timers SET owner = '', attempts = 2, error = 'no such receipt'`)
	w.wantSentence(w.explain(after(119)), ReasonRetrying, `checkout "812": timer take-payment/deadline has failed twice: no such receipt; it is tried again at 2026-01-02T12:02:00Z; `+
		`next, at 2026-01-02T12:01:00Z, timer take-payment/deadline compensates.`)
}

// The awaited event may already be in the log, unread because no process runs the manager.
func TestExplainStoppedManager(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.addIdleWorkers(after(5))
	w.addInstance(flow.Running, waiting("take-payment", after(5)))
	w.exec(`UPDATE daybook.segments SET floor = 0, expires_at = $1 WHERE consumer = 'saga-checkout'`, after(60))
	w.exec(`SELECT nextval('daybook.log_position') FROM generate_series(1, 5)`)
	for _, now := range []time.Time{after(59), after(90)} {
		if e := w.explain(now); e.Reason != "" {
			t.Errorf("at %v: got %s, want no problem", now, e)
		}
	}
	e := w.explain(after(120))
	w.wantSentence(e, ReasonOutboxBlocked, `checkout "812" is stuck since 2026-01-02T12:01:00Z (1m), outbox_blocked: its manager is not running in any process, so new events are not processed.`)
	w.wantCommands(e, "daybook status")
	w.exec(`UPDATE daybook.consumers SET state = 'stopped', reason = 'the definition has changed', since = $1 WHERE consumer = 'saga-checkout'`, after(61))
	w.wantSentence(w.explain(after(121)), ReasonOutboxBlocked, `checkout "812" is stuck since 2026-01-02T12:01:01Z (1m), outbox_blocked: its manager is stopped (the definition has changed), so new events are not processed.`)
	w.exec(`UPDATE daybook.segments SET floor = 5`)
	if e := w.explain(after(121)); e.Reason != "" {
		t.Errorf("with no unread events: got %s, want no problem", e)
	}
}

// A timer without attempts left is reported as a dead letter. The timer of a paused instance is only reported as
// suspended.
func TestExplainSuspendedTimers(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.addIdleWorkers(after(5))
	w.addInstance(flow.Running, waiting("take-payment", after(5)))
	w.addTimer("take-payment/deadline", "compensates", after(60))
	w.exec(`UPDATE daybook.timers SET visible_at = due_at + $1::interval, error = 'no such receipt', attempts = 5`, timers.Never)
	w.markStuck(flow.DeadLetter, "", "timer take-payment/deadline failed 5 times: no such receipt", after(90))
	e := w.explain(after(600))
	w.wantSentence(e, ReasonDeadLetter, `checkout "812" is stuck since 2026-01-02T12:01:30Z (8m30s), dead_letter: timer take-payment/deadline failed 5 times: no such receipt.`)
	w.wantCommands(e, "daybook saga retry checkout 812 --reason WHY", "daybook saga cancel checkout 812 --reason WHY")
	if len(e.Timers) != 1 || !e.Timers[0].FreeAt.IsZero() || !e.Timers[0].DueAt.Equal(after(60)) {
		t.Errorf("got timers %+v, want one with its due time and no FreeAt", e.Timers)
	}
	w.set("held = 3, stuck_text = 'what was kept for it failed 3 times: broken'")
	e = w.explain(after(600))
	w.wantCommands(e, "daybook saga retry checkout 812 --reason WHY", "daybook saga skip checkout 812 --reason WHY", "daybook saga cancel checkout 812 --reason WHY")
	if !strings.HasPrefix(e.Problems[0].Remedy, "3 inputs are buffered, and the saga's code fails on the first: ") {
		t.Errorf("got problems %+v, want a remedy for 3 buffered inputs", e.Problems)
	}
	w.exec("INSERT INTO daybook.saga_inputs (saga, key, run, kind, body, arrived_at) VALUES ('checkout', '812', 1, 'timer', '', $1), ('checkout', '812', 1, 'event', '', $1)", noon)
	w.wantCommands(w.explain(after(600)), "daybook saga retry checkout 812 --reason WHY", "daybook saga cancel checkout 812 --reason WHY") // skip is not offered for a timer
	w.set("stuck_text = '', stuck = '', stuck_since = NULL, held = 0")
	e = w.explain(after(600))
	w.wantSentence(e, ReasonDeadLetter, `checkout "812" is stuck at take-payment since 2026-01-02T12:01:00Z (9m), dead_letter: timer take-payment/deadline has no attempts left: it failed 5 times: no such receipt.`)
	w.wantCommands(e, "daybook saga retry checkout 812 --reason WHY", "daybook saga cancel checkout 812 --reason WHY")
	w.set("stuck = '', stuck_since = NULL, held = 0, paused_at = $1, paused_by = 'ann', paused_why = 'x'", after(90))
	w.wantSentence(w.explain(after(150)), ReasonPaused, `checkout "812" has been paused since 2026-01-02T12:01:30Z (1m): it was paused by ann: x; `+
		`it has been waiting for the result of take-payment since 2026-01-02T12:00:05Z (2m25s); 1 timer is suspended.`)
}

// The final command is reported like a step.
func TestExplainFinalCommand(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.addIdleWorkers(after(5))
	w.addInstance(flow.Compensating, flow.Step{Name: "take-payment", State: flow.Undone, Intent: 1}, waiting("compensated", after(5)))
	w.set("awaits = 'the result of its final command, CancelOrder to 812'")
	w.send("take-payment", flow.Do, "TakePayment", "42", after(1))
	w.exec(`UPDATE daybook.saga_commands SET closed = true`)
	w.storeResult(w.send("compensated", flow.End, "CancelOrder", "812", after(5)), "done", "", "", after(6))
	w.wantSentence(w.explain(after(10)), "", `checkout "812" is being compensated and has been waiting for the result of its final command, CancelOrder to 812 since 2026-01-02T12:00:05Z (5s); `+
		`CancelOrder to 812 (compensated) was sent at 2026-01-02T12:00:05Z and was executed at 2026-01-02T12:00:06Z.`)
}

func TestExplainOutboxBlocked(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.addInstance(flow.Running, waiting("take-payment", after(5)))
	other := uuid.New()
	head := w.enqueue(other, "Other", "42", after(1))
	id := w.send("take-payment", flow.Do, "TakePayment", "42", after(5))
	position := w.enqueue(id, "TakePayment", "42", after(5))
	at := func(p int64) string { return eventstore.PositionAt(p).String() }
	if e := w.explain(after(35)); e.Reason != "" {
		t.Errorf("after 30 s: got %s, want no problem", e)
	}
	prefix := `checkout "812" is stuck at take-payment since 2026-01-02T12:00:05Z (1m), outbox_blocked: TakePayment, sent at 2026-01-02T12:00:05Z, ` +
		`is in the outbox at position ` + at(position) + ` behind 1 other command, waiting for the dispatcher; the dispatcher `
	suffix := `; the oldest command waiting in its partition is Other ` + other.String() + `, position ` + at(head) + `, since 2026-01-02T12:00:01Z (1m4s).`
	e := w.explain(after(65))
	w.wantSentence(e, ReasonOutboxBlocked, prefix+`has never run`+suffix)
	w.wantCommands(e, "daybook status")
	if e.Problems[0].Remedy != "start a process that runs the dispatcher" {
		t.Errorf("got remedy %q, want advice to start the dispatcher", e.Problems[0].Remedy)
	}
	w.addConsumer(dispatcherName, "dispatcher", 1, 0, after(20), noon)
	prefix = strings.Replace(prefix, "for the dispatcher", "for the dispatcher (it may have started earlier)", 1)
	w.wantSentence(w.explain(after(65)), ReasonOutboxBlocked, prefix+`is not running in any process`+suffix)
	w.exec(`UPDATE daybook.consumers SET state = 'stopped', reason = 'the history has changed' WHERE consumer = 'commands'`)
	w.wantSentence(w.explain(after(65)), ReasonOutboxBlocked, prefix+`is stopped (the history has changed)`+suffix)
	w.exec(`UPDATE daybook.consumers SET state = 'running'`)
	w.exec(`UPDATE daybook.segments SET expires_at = $1`, after(80))
	prefix = strings.Replace(prefix, "waiting for the dispatcher (it may have started earlier)", "queued or already running", 1)
	e = w.explain(after(65))
	w.wantSentence(e, ReasonOutboxBlocked, prefix+`runs, but has made no progress since 2026-01-02T12:00:05Z (1m)`+suffix)
	// A dispatcher that makes progress is slow, not stalled.
	w.exec(`UPDATE daybook.segments SET committed_at = $1`, after(60))
	if e := w.explain(after(65)); e.Reason != "" || e.Commands[0].Behind != 1 {
		t.Errorf("with a progressing dispatcher: got %s, want no problem and one command ahead", e)
	}
	w.storeResult(other, "done", "", "", after(60))
	if e := w.explain(after(65)); e.Commands[0].Behind != 0 {
		t.Errorf("with a checkpoint that rests before a finished command: got %s, want no command ahead", e)
	}

	// The command has a result, but no manager reads it.
	w.exec(`UPDATE daybook.segments SET floor = 1000`)
	w.storeResult(id, "done", "", "", after(60))
	w.addConsumer(store.RepliesConsumer("checkout"), "saga", 1, 0, after(20), noon)
	if e := w.explain(after(90)); e.Reason != "" {
		t.Errorf("with a recent result: got %s, want no problem", e)
	}
	e = w.explain(after(120))
	w.wantSentence(e, ReasonOutboxBlocked, `checkout "812" is stuck at take-payment since 2026-01-02T12:01:00Z (1m), outbox_blocked: TakePayment, sent at 2026-01-02T12:00:05Z, `+
		`was executed at 2026-01-02T12:01:00Z; the saga has not received that result: its manager is not running in any process.`)
	if e.Problems[0].Remedy != "start a process that runs the manager" {
		t.Errorf("got remedy %q, want advice to start the manager", e.Problems[0].Remedy)
	}
	// The instance does not wait for a closed command.
	w.exec(`UPDATE daybook.saga_commands SET closed = true`)
	if e := w.explain(after(120)); e.Reason != "" {
		t.Errorf("with a closed command: got %s, want no problem", e)
	}
}

func (w *fixture) addDeadLetter(consumer string, version int, topic, sequence, state, kind, cause string, text string, at time.Time) uuid.UUID {
	w.t.Helper()
	id := uuid.New()
	w.exec(`INSERT INTO daybook.letters (letter, consumer, version, topic, sequence, partition, position, state, kind, attempts, round, fingerprint, errors, first_errors,
		first_failed_at, last_failed_at, handler, program, id, type, schema_version, flags, content_type, tenant, correlation_id, causation_id, actor, headers, data, recorded_at)
		VALUES ($1, $2, $3, $4, $5, 0, (SELECT count(*) FROM daybook.letters), $6, 'permanent', 1, 1, 'f', ARRAY[$9], ARRAY[$9], $10, $10, 'h', 'p', gen_random_uuid(), $7, 1, 0, '', '', '', $8, '', '', '', $10)`,
		id, consumer, version, topic, sequence, state, kind, cause, text, at)
	return id
}

func TestExplainDeadLetters(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.addIdleWorkers(after(5))
	w.addInstance(flow.Running, waiting("take-payment", after(5)))
	id := w.send("take-payment", flow.Do, "TakePayment", "42", after(5))
	w.storeResult(id, "done", "", "", after(6))
	w.receiveResult(id, after(7))
	w.addDeadLetter(store.EventsConsumer("checkout"), 1, "", "order-9", "parked", "payment.taken", uuid.NewString(), "of another", after(8))
	if e := w.explain(after(20)); e.Reason != "" {
		t.Errorf("with another instance's dead letter: got %s, want no problem", e)
	}
	letter := w.addDeadLetter(store.EventsConsumer("checkout"), 1, "", "payment-7", "retrying", "payment.taken", id.String(), "no such receipt", after(10))
	if e := w.explain(after(20)); e.Reason != ReasonRetrying || e.Stuck {
		t.Errorf("got %s, want retrying and not stuck", e)
	}
	w.exec(`UPDATE daybook.letters SET state = 'parked'`)
	e := w.explain(after(20))
	w.wantSentence(e, ReasonDeadLetter, `checkout "812" is stuck since 2026-01-02T12:00:10Z (10s), dead_letter: payment.taken could not be processed by saga-checkout and is dead letter `+letter.String()+
		`: no such receipt; TakePayment to 42 (take-payment) was sent at 2026-01-02T12:00:05Z and was executed at 2026-01-02T12:00:06Z.`)
	w.wantCommands(e, "daybook deadletter show "+letter.String(), "daybook deadletter redrive "+letter.String())
	if len(e.Letters) != 1 || e.Letters[0].ID != letter {
		t.Errorf("got dead letters %+v, want only the instance's own", e.Letters)
	}
	w.exec(`DELETE FROM daybook.letters`)

	// A dead letter of the replies consumer is matched by its key.
	w.addDeadLetter(store.RepliesConsumer("checkout"), 1, "", "812", "parked", "reply", "", "broken", after(10))
	if e := w.explain(after(20)); e.Reason != ReasonDeadLetter {
		t.Errorf("with a parked reply: got %s, want dead_letter", e)
	}
	w.exec(`DELETE FROM daybook.letters`)

	// The command is a dead letter of the relay.
	w.exec(`DELETE FROM daybook.operations`)
	w.exec(`UPDATE daybook.saga_commands SET state = 'sent', replied_at = NULL`)
	w.addConsumer(relayName, "relay", 2, 1000, after(3600), after(5))
	w.exec(`INSERT INTO daybook.outbox_tails (consumer, version, topic, partition, position) VALUES ('outbox-relay', 2, 'commands', 1, 1)`)
	letter = w.addDeadLetter(relayName, 2, "commands", "42", "parked", "TakePayment", "", "too large", after(4))
	e = w.explain(after(20))
	w.wantSentence(e, ReasonDeadLetter, `checkout "812" is stuck at take-payment since 2026-01-02T12:00:05Z (15s), dead_letter: TakePayment, sent at 2026-01-02T12:00:05Z, cannot be published because of dead letter `+letter.String()+`.`)
	if p := e.Problems[0]; p.Letter != letter {
		t.Errorf("the problem has the dead letter %s, want %s", p.Letter, letter)
	}
	w.wantCommands(e, "daybook deadletter show "+letter.String(), "daybook deadletter redrive "+letter.String())
}

// No statement scans a whole table, even if the planner's statistics date from when the tables were empty.
func TestExplainAndListUseIndexes(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newFixture(t)
	w.addIdleWorkers(after(5))
	w.exec(`INSERT INTO daybook.sagas (saga, key, run, version, kind, state, stuck, stuck_since, progress, content_type, data, started_by, changed_at, ended_at)
		SELECT 'checkout', 'k' || i, 1, 1, 'process', (ARRAY['running', 'compensating', 'completed', 'compensated'])[i % 4 + 1], CASE WHEN i % 40 = 0 THEN 'dead_letter' ELSE '' END,
		       CASE WHEN i % 40 = 0 THEN clock_timestamp() END, '{}', '', '', gen_random_uuid(), clock_timestamp(), CASE WHEN i % 4 > 1 THEN clock_timestamp() END
		  FROM generate_series(1, 4000) i`)
	w.exec(`INSERT INTO daybook.timers (queue, name, due_at, visible_at) SELECT 'saga:checkout', '3:k' || i || ':1:x', clock_timestamp() + '1 day', clock_timestamp() + '1 day' FROM generate_series(1, 4000) i`)
	w.exec(`INSERT INTO daybook.saga_commands (command, saga, key, run, step, direction, intent, type, target, content_type, data)
		SELECT gen_random_uuid(), 'checkout', 'k' || i, 1, 's', 'do', 1, 't', '42', '', '' FROM generate_series(1, 4000) i`)
	w.exec(`INSERT INTO daybook.saga_history (saga, key, run, entry, kind) SELECT 'checkout', 'k' || i, 1, 1, 'started' FROM generate_series(1, 4000) i`)
	w.addInstance(flow.Running, waiting("take-payment", after(5)))
	w.enqueue(w.send("take-payment", flow.Do, "TakePayment", "42", after(5)), "TakePayment", "42", after(5))
	w.addTimer("take-payment/deadline", "compensates", after(60))
	pool, tr := w.tracedPool()
	if _, err := Explain(t.Context(), pool, "checkout", "812"); err != nil {
		t.Fatal(err)
	}
	if _, err := Explain(t.Context(), pool, "checkout", "none"); err == nil {
		t.Fatal("got no error for an unknown key")
	}
	if _, err := Counts(t.Context(), pool); err != nil {
		t.Fatal(err)
	}
	for _, f := range []Filter{
		{Reason: flow.Paused}, {Reason: flow.Paused, Stuck: true, Older: time.Hour}, {}, {Stuck: true}, {Reason: flow.DeadLetter}, {State: "running"}, {State: "compensating", Older: time.Hour}, {State: "completed"}, {Stuck: true, Older: time.Hour}, {Older: time.Hour},
	} {
		f.Saga, f.Limit = "checkout", 10
		page, err := List(t.Context(), pool, f)
		if err != nil {
			t.Fatal(err)
		}
		if f.After = page.Next; f.After != "" {
			if _, err := List(t.Context(), pool, f); err != nil {
				t.Fatal(err)
			}
		}
	}
	if _, err := (Operator{DB: pool}).Preview(t.Context(), Matching(Filter{Saga: "checkout", Stuck: true})); err != nil {
		t.Fatal(err)
	}
	plans := w.queryPlans(tr)
	if len(plans) < 20 {
		t.Errorf("traced %d statements, want at least 20", len(plans))
	}
	for sql, plan := range plans {
		for line := range strings.Lines(plan) {
			if strings.Contains(line, "Seq Scan on ") && !strings.Contains(line, "Seq Scan on store") {
				t.Errorf("statement uses a sequential scan:\n%s\n%s", sql, plan)
				break
			}
		}
	}
}

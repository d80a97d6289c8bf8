package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

// mixedFixture is a store with one instance for each kind of problem, among many healthy ones.
type mixedFixture struct {
	*fixture
	keys []string
	now  time.Time
}

func (w *mixedFixture) addKey(key string, state flow.State, steps ...flow.Step) {
	w.t.Helper()
	w.keys = append(w.keys, key)
	i := &flow.Instance{State: state, Steps: steps, StartedAt: noon}
	waiting, retrying := flow.WaitingSince(nil, i)
	var ended *time.Time
	if state.Over() {
		ended = &noon
	}
	w.exec(`INSERT INTO daybook.sagas (saga, key, run, version, kind, state, progress, content_type, data, started_by, started_at, changed_at, waits_since, retries_since, ended_at)
		VALUES ('checkout', $1, 1, 1, 'process', $2, $3, '', '', gen_random_uuid(), $4, $4, $5, $6, $7)`, key, string(state), w.progress(steps), noon, waiting, retrying, ended)
}

func (w *mixedFixture) updateKey(key, assignments string, args ...any) {
	w.t.Helper()
	w.exec(`UPDATE daybook.sagas SET `+assignments+` WHERE saga = 'checkout' AND key = '`+key+`'`, args...)
}

func (w *mixedFixture) sendPayment(key string, at time.Time) uuid.UUID {
	w.t.Helper()
	id := flow.CommandID(flow.Ref{Saga: "checkout", Key: key, Run: 1}, "pay", flow.Do, 1)
	w.exec(`INSERT INTO daybook.saga_commands (command, saga, key, run, step, direction, intent, type, target, content_type, data, sent_at)
		VALUES ($1, 'checkout', $2, 1, 'pay', 'do', 1, 'Pay', 'till-' || $2, '', '', $3)`, id, key, at)
	return id
}

// finishCommand stores a command's result. Unless the saga has received it, the reply stays in the outbox.
func (w *mixedFixture) finishCommand(id uuid.UUID, received bool) {
	w.t.Helper()
	w.storeResult(id, "done", "", "", after(10))
	if received {
		w.receiveResult(id, after(11))
		return
	}
	w.exec(`WITH p AS (SELECT nextval('daybook.log_position') AS position)
		INSERT INTO daybook.outbox (first_position, last_position, id, partition, topic, key, type, content_type, causation_id, data, recorded_at)
		SELECT p.position, p.position, gen_random_uuid(), 3, $2, 'k', 'reply', '', $1, '', $3 FROM p`, id.String(), store.RepliesConsumer("checkout"), after(10))
}

func (w *mixedFixture) setTimer(key, name string, due, visible time.Time, attempts int, text string) {
	w.t.Helper()
	w.exec(`INSERT INTO daybook.timers (queue, name, due_at, visible_at, attempts, error) VALUES ($1, $2, $3, $4, $5, $6)`,
		store.TimerQueue("checkout"), flow.TimerName(flow.Ref{Saga: "checkout", Key: key, Run: 1}, name), due, visible, attempts, text)
}

// addHealthy adds n instances whose commands were executed and whose deadlines are far away.
func (w *mixedFixture) addHealthy(n int) {
	w.t.Helper()
	w.exec(`INSERT INTO daybook.sagas (saga, key, run, version, kind, state, progress, content_type, data, started_by, started_at, changed_at)
		SELECT 'checkout', 'idle-' || i, 1, 1, 'process', (ARRAY['running', 'compensating'])[i % 2 + 1],
		       '{"steps":[{"name":"pay","state":"waiting","intent":1}]}', '', '', gen_random_uuid(), $2, $2 FROM generate_series(1, $1) i`, n, noon)
	w.exec(`INSERT INTO daybook.saga_commands (command, saga, key, run, step, direction, intent, type, target, content_type, data, sent_at, state, replied_at)
		SELECT gen_random_uuid(), 'checkout', 'idle-' || i, 1, 'pay', 'do', 1, 'Pay', 't', '', '', $2, 'done', $2 FROM generate_series(1, $1) i`, n, noon)
	w.exec(`INSERT INTO daybook.timers (queue, name, due_at, visible_at)
		SELECT 'saga:checkout', length('idle-' || i) || ':idle-' || i || ':1:pay/deadline', $2, $2 FROM generate_series(1, $1) i`, n, after(90_000))
	w.keys = append(w.keys, "idle-1", "idle-2")
}

func newMixedFixture(t *testing.T, idle int) *mixedFixture {
	w := &mixedFixture{newFixture(t), nil, after(7200)}
	w.addHealthy(idle)
	w.addIdleWorkers(after(7190))
	w.addConsumer(relayName, "relay", 2, 1<<40, after(90_000), after(7190))
	w.exec(`INSERT INTO daybook.outbox_tails (consumer, version, topic, partition, position) VALUES ('outbox-relay', 2, 'commands', 1, 1)`)
	payStep := waiting("pay", after(5))
	addWithDeadline := func(key string) {
		w.addKey(key, flow.Running, payStep)
		w.updateKey(key, "waits_since = NULL")
		w.setTimer(key, "pay/deadline", after(90_000), after(90_000), 0, "")
	}
	for n, reason := range storedReasons[:4] {
		addWithDeadline("stored-" + reason)
		w.updateKey("stored-"+reason, "stuck = $1, stuck_step = 'pay', stuck_since = $2", reason, after(100+n))
	}
	addWithDeadline("paused")
	w.updateKey("paused", "paused_at = $1", after(200))
	w.addKey("paused-and-stuck", flow.Compensating, flow.Step{Name: "pay", State: flow.UndoFailed})
	w.updateKey("paused-and-stuck", "stuck = 'compensation_failed', stuck_step = 'pay', stuck_since = $1, paused_at = $1", after(201))

	addWithDeadline("letter-by-cause")
	w.addDeadLetter(store.EventsConsumer("checkout"), 1, "", "a", "parked", "paid", w.sendPayment("letter-by-cause", after(5)).String(), "broken", after(300))
	addWithDeadline("letter-by-key")
	w.addDeadLetter(store.RepliesConsumer("checkout"), 1, "", "letter-by-key", "parked", "reply", "", "broken", after(301))
	addWithDeadline("letter-retried")
	w.addDeadLetter(store.EventsConsumer("checkout"), 1, "", "letter-retried", "retrying", "paid", "", "broken", after(302))
	w.addKey("ended", flow.Completed)
	w.addDeadLetter(store.EventsConsumer("checkout"), 1, "", "ended", "parked", "paid", "", "broken", after(303))
	w.addKey("ended-and-late", flow.Completed)
	w.addDeadLetter(store.EventsConsumer("checkout"), 1, "", "b", "parked", "paid", w.sendPayment("ended-and-late", after(5)).String(), "broken", after(304))

	addWithDeadline("blocked")
	id := w.sendPayment("blocked", after(5))
	w.enqueue(id, "Pay", "till-blocked", after(5))
	letter := w.addDeadLetter(relayName, 2, "commands", "till-blocked", "parked", "Pay", "", "too large", after(5))
	w.exec(`UPDATE daybook.letters SET id = $1, position = 1, recorded_at = $3 WHERE letter = $2`, id, letter, after(5))
	addWithDeadline("behind-blocked")
	id = w.sendPayment("behind-blocked", after(6))
	w.exec(`UPDATE daybook.saga_commands SET target = 'till-blocked' WHERE command = $1`, id)
	w.enqueue(id, "Pay", "till-blocked", after(6))

	addWithDeadline("overdue")
	w.setTimer("overdue", "pay/a", after(600), after(600), 0, "")
	w.setTimer("overdue", "pay/b", after(601), after(601), 1, "broken")
	addWithDeadline("due")
	w.setTimer("due", "pay/a", after(7180), after(7180), 0, "")
	addWithDeadline("given-up")
	w.setTimer("given-up", "other", after(600), after(600).Add(timers.Never), 5, "broken")
	addWithDeadline("failed")
	w.setTimer("failed", "other", after(600), after(7300), 1, "broken")

	w.addKey("no-answer", flow.Running, payStep)
	w.finishCommand(w.sendPayment("no-answer", after(5)), true)
	w.addKey("no-answer-yet", flow.Running, waiting("pay", after(6000)))
	w.finishCommand(w.sendPayment("no-answer-yet", after(6000)), true)
	w.addKey("retrying", flow.Running, flow.Step{Name: "pay", State: flow.RetryLater, Intent: 1, Attempts: 1, SentAt: after(7000)})

	addWithDeadline("not-executed")
	w.enqueue(w.sendPayment("not-executed", after(5)), "Pay", "till-not-executed", after(5))
	addWithDeadline("reply-unread")
	w.finishCommand(w.sendPayment("reply-unread", after(5)), false)
	w.exec(`ANALYZE daybook.sagas, daybook.timers, daybook.saga_commands, daybook.outbox, daybook.letters`)
	return w
}

// listAll reads every page of a list, and returns the instances in order.
func (w *mixedFixture) listAll(db *pgxpool.Pool, f Filter) (all []Summary) {
	w.t.Helper()
	f.Saga = "checkout"
	seen := map[string]bool{}
	for pages := 0; ; pages++ {
		page, err := List(w.t.Context(), db, f, At(w.now))
		if err != nil {
			w.t.Fatal(err)
		}
		if f.Limit > 0 && len(page.Sagas) > f.Limit || pages > 200 {
			w.t.Fatalf("%s: got %d instances on page %d: over the limit, or too many pages", f, len(page.Sagas), pages)
		}
		for _, s := range page.Sagas {
			if seen[s.Key] {
				w.t.Errorf("%s with limit %d: %s is listed twice", f, f.Limit, s.Key)
			}
			seen[s.Key] = true
		}
		all = append(all, page.Sagas...)
		if f.After = page.Next; f.After == "" {
			return all
		}
	}
}

// compareWithExplain checks the list for each reason against Explain. It returns the main reason of each stuck
// instance, by key.
func (w *mixedFixture) compareWithExplain() map[string]string {
	w.t.Helper()
	reasons := map[string][]string{}
	stuck := map[string]string{}
	want := map[string][]string{} // keys by reason; "" holds all stuck instances
	for _, key := range w.keys {
		e, err := Explain(w.t.Context(), w.pool, "checkout", key, At(w.now))
		if err != nil {
			w.t.Fatal(err)
		}
		for _, p := range e.Problems {
			if !slices.Contains(reasons[key], p.Reason) {
				reasons[key] = append(reasons[key], p.Reason)
				want[p.Reason] = append(want[p.Reason], key)
			}
		}
		if e.Stuck {
			want[""] = append(want[""], key)
			stuck[key] = e.Reason
		}
	}
	for _, reason := range []string{
		"", ReasonDeadLetter, ReasonReplyOverdue, ReasonTimerOverdue, ReasonCompensationFailed, ReasonRetrying, ReasonHandlerMissing, ReasonPaused, ReasonOutboxBlocked,
	} {
		slices.Sort(want[reason])
		for _, limit := range []int{0, 2} {
			var got []string
			for _, s := range w.listAll(w.pool, Filter{Stuck: reason == "", Reason: reason, Limit: limit}) {
				if strings.HasPrefix(s.Key, "idle-") && !slices.Contains(w.keys, s.Key) {
					continue
				}
				got = append(got, s.Key)
				if s.Stuck != (stuck[s.Key] != "") || !slices.Equal(sorted(s.Reasons), sorted(reasons[s.Key])) || !slices.Contains(s.Reasons, s.Reason) || s.StuckSince.IsZero() {
					w.t.Errorf("%s: List returned %+v, but Explain has the reasons %v", s.Key, s, reasons[s.Key])
				}
			}
			if slices.Sort(got); !slices.Equal(got, want[reason]) {
				w.t.Errorf("filter %q with limit %d: got\n%v, want\n%v", cmp.Or(reason, "stuck"), limit, got, want[reason])
			}
		}
	}
	return stuck
}

func sorted(texts []string) []string {
	texts = slices.Clone(texts)
	slices.Sort(texts)
	return texts
}

func (w *mixedFixture) wantStuck(want map[string]string) {
	w.t.Helper()
	if got := w.compareWithExplain(); fmt.Sprint(got) != fmt.Sprint(want) {
		w.t.Errorf("got stuck instances\n%v, want\n%v", got, want)
	}
}

// For every reason, List returns exactly the instances for which Explain reports that reason.
func TestListsAgreeWithExplain(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newMixedFixture(t, 40)
	stuck := map[string]string{
		"stored-dead_letter": ReasonDeadLetter, "stored-reply_overdue": ReasonReplyOverdue, "stored-compensation_failed": ReasonCompensationFailed,
		"stored-handler_missing": ReasonHandlerMissing, "paused": ReasonPaused, "paused-and-stuck": ReasonPaused, "letter-by-cause": ReasonDeadLetter,
		"letter-by-key": ReasonDeadLetter, "ended-and-late": ReasonDeadLetter, "blocked": ReasonDeadLetter, "behind-blocked": ReasonDeadLetter,
		"overdue": ReasonTimerOverdue, "given-up": ReasonDeadLetter, "no-answer": ReasonReplyOverdue,
	}
	w.wantStuck(stuck)
	// Older applies to the age of the problem.
	for older, want := range map[time.Duration]string{
		7095 * time.Second: "stored-dead_letter stored-reply_overdue stored-compensation_failed stored-handler_missing blocked behind-blocked no-answer",
		6996 * time.Second: "stored-dead_letter stored-reply_overdue stored-compensation_failed stored-handler_missing paused-and-stuck paused blocked behind-blocked no-answer",
	} {
		var got []string
		for _, s := range w.listAll(w.pool, Filter{Stuck: true, Older: older, Limit: 2}) {
			got = append(got, s.Key)
		}
		if fmt.Sprint(sorted(got)) != fmt.Sprint(sorted(strings.Fields(want))) {
			t.Errorf("older than %v: got %v, want %s", older, got, want)
		}
	}
	if got := w.listAll(w.pool, Filter{Stuck: true, State: "compensating"}); len(got) != 1 || got[0].Key != "paused-and-stuck" || got[0].Reason != ReasonCompensationFailed || got[0].Step != "pay" {
		t.Errorf("stuck and compensating: got %+v, want only paused-and-stuck", got)
	}
	// A list by state reports stuck instances too.
	for _, s := range w.listAll(w.pool, Filter{State: "running"}) {
		if s.Stuck != (stuck[s.Key] != "") {
			t.Errorf("Stuck disagrees with Explain: %+v", s)
		}
	}

	// The dispatcher stops, and then the consumer of the replies.
	w.exec(`UPDATE daybook.segments SET expires_at = $1, committed_at = $1, floor = 0 WHERE consumer = 'commands'`, after(20))
	stuck["not-executed"] = ReasonOutboxBlocked
	w.wantStuck(stuck)
	w.exec(`UPDATE daybook.segments SET expires_at = $1, committed_at = $1, floor = 0 WHERE consumer = $2`, after(20), store.RepliesConsumer("checkout"))
	stuck["reply-unread"] = ReasonOutboxBlocked
	w.wantStuck(stuck)
	// The relay stops too, which blocks no further instance.
	w.exec(`UPDATE daybook.segments SET expires_at = $1, committed_at = $1, floor = 0 WHERE consumer = 'outbox-relay'`, after(20))
	w.wantStuck(stuck)
	// The manager stops with unread events, which blocks every unfinished instance.
	w.exec(`UPDATE daybook.segments SET expires_at = $1, committed_at = $1, floor = 0 WHERE consumer = 'saga-checkout'`, after(20))
	for _, key := range w.keys {
		if stuck[key] == "" && key != "ended" || key == "no-answer" { // the missing answer may be among the unread events
			stuck[key] = ReasonOutboxBlocked
		}
	}
	w.wantStuck(stuck)
}

// Listing stuck instances reads few other rows, however many healthy instances there are.
func TestListStuckSkipsHealthyRows(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	n := 20_000
	if testscale.Factor() >= 1 {
		n = 1_000_000
	}
	w := newMixedFixture(t, n)
	w.exec(`VACUUM daybook.sagas, daybook.timers`)
	pool, tr := w.tracedPool()
	const others = 40 // allowance for the consumers, and for the fixture's rows, timers and messages that are not listed
	for _, f := range []Filter{
		{Stuck: true}, {Reason: ReasonDeadLetter}, {Reason: ReasonReplyOverdue}, {Reason: ReasonTimerOverdue}, {Reason: ReasonCompensationFailed},
		{Reason: ReasonRetrying}, {Reason: ReasonHandlerMissing}, {Reason: ReasonPaused}, {Reason: ReasonOutboxBlocked}, {Stuck: true, Limit: 1},
	} {
		for _, dead := range []bool{false, true} {
			if dead {
				w.exec(`UPDATE daybook.segments SET expires_at = $1, committed_at = $1, floor = 0 WHERE consumer IN ('commands', $2)`, after(20), store.RepliesConsumer("checkout"))
			} else {
				w.exec(`UPDATE daybook.segments SET expires_at = $1, committed_at = $2, floor = 1000000 WHERE consumer IN ('commands', $3)`, after(90_000), after(7190), store.RepliesConsumer("checkout"))
			}
			tr.clear()
			listed := w.listAll(pool, f)
			for sql, plan := range w.queryPlans(tr) {
				if read := rowsRead(t, plan); read > len(listed)+others {
					t.Errorf("%s: listing %d instances read %d rows:\n%s\n%s", f, len(listed), read, sql, plan)
				}
			}
		}
	}
	// When every instance is stuck, a page still reads only about a page of rows.
	w.exec(`UPDATE daybook.segments SET expires_at = $1, committed_at = $1, floor = 0 WHERE consumer = 'saga-checkout'`, after(20))
	tr.clear()
	page, err := List(t.Context(), pool, Filter{Saga: "checkout", Reason: ReasonOutboxBlocked, Limit: 50}, At(w.now))
	if err != nil || len(page.Sagas) != 50 || page.Next == "" {
		t.Fatalf("got %d instances, %v; want 50 and a next page", len(page.Sagas), err)
	}
	for sql, plan := range w.queryPlans(tr) {
		if read := rowsRead(t, plan); read > 50+others {
			t.Errorf("a page of 50 read %d rows:\n%s\n%s", read, sql, plan)
		}
	}
}

package admin

import (
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// addWaiting puts a command that is due into the table queued_commands, and not into the outbox.
func (w *fixture) addWaiting(position int, id uuid.UUID, kind, target string) {
	w.t.Helper()
	w.exec(`INSERT INTO daybook.queued_commands (position, id, recorded_at, changed_at, due_at, hung_through, time_left, spent, failures, partition, schema_version,
		flags, line, behind, used_up, cancelled, declined, owner, key, type, content_type, tenant, correlation_id, causation_id, actor, headers, data)
		VALUES ($1, $2, $5, $5, $5, 0, '0', '0', 0, 0, 0, 0, 1, false, false, false, '{}', '', $4, $3, '', '', '', '', '', '', '')`, position, id, kind, target, noon)
}

// The dispatcher has committed nothing for two hours, which is longer than OverdueAfter.
func TestExplainAndListSayWhatAWaitingCommandWaitsFor(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newFixture(t)
	w.addInstance(flow.Running, waiting("take-payment", noon))
	id, ahead := w.send("take-payment", flow.Do, "pay", "account-7", noon), uuid.New()
	w.addIdleWorkers(noon)
	now := after(7200)
	const (
		own    = ` WHERE position = 2`
		behind = `UPDATE queued_commands SET key = 'account-7'; UPDATE queued_commands SET behind = true, due_at = NULL` + own
		failed = `UPDATE queued_commands SET line = 3, failures = 2, failing_since = now()` + own + `;
			INSERT INTO operations (id, type, state, reason, accepted_at, failures, failing_since, retry_at)
			SELECT id, type, 'running', 'declined', now(), 2, now(), now() FROM queued_commands` + own
		breaker = `INSERT INTO command_lanes (type, owner, opened_at, probe_at) VALUES ('pay', '', now(), now())`
	)
	for _, c := range []struct{ sql, waitsFor, reason, text string }{
		{``, "worker", "", "waits for a free worker"},
		{`UPDATE queued_commands SET claimed_until = now() + interval '1 hour'`, "", "", "is running"},
		{`INSERT INTO command_types (type, concurrency) VALUES ('pay', 2)`, "limit", "", "waits for the limit of its type"},
		{`INSERT INTO command_types (type, paused_at) VALUES ('pay', now())`, "pause", "", "waits because an operator has paused its type"},
		{breaker, "breaker", "", "waits for the open circuit breaker of its type"},
		{behind + `; INSERT INTO command_types (type, paused_at) VALUES ('mail', now())`, "earlier", "",
			"waits behind mail " + ahead.String() + ", which waits because an operator has paused its type"},
		{failed, "retry", ReasonRetrying, "has failed twice (declined); attempt 3 is due at"},
		{failed + ";" + breaker, "breaker", ReasonRetrying, "attempt 3 waits for the open circuit breaker of its type"},
		{failed + `; INSERT INTO command_lanes (type, owner, retries_at) VALUES ('pay', '', now() + interval '1 hour')`, "budget", ReasonRetrying,
			"attempt 3 waits for the retry budget of its type"},
		{`UPDATE queued_commands SET handover_until = now() + interval '1 hour'`, "handler", ReasonOutboxBlocked, "waits for a process that has its handler"},
		{`UPDATE segments SET expires_at = committed_at WHERE consumer = 'commands'`, "worker", ReasonOutboxBlocked,
			"waits for the dispatcher; the dispatcher is not running in any process"},
	} {
		w.exec(`TRUNCATE daybook.queued_commands, daybook.command_lanes, daybook.command_types, daybook.operations`)
		w.exec(`UPDATE daybook.segments SET expires_at = $1`, after(9000))
		w.addWaiting(1, ahead, "mail", "other")
		w.addWaiting(2, id, "pay", "account-7")
		w.exec(`SET LOCAL search_path = daybook;` + c.sql)
		e := w.explain(now)
		if e.Reason != c.reason || e.Commands[0].WaitsFor != c.waitsFor || !strings.Contains(e.Sentence, c.text) {
			t.Errorf("got the reason %q, a wait for %q, and %s\nwant %q, %q, and %s", e.Reason, e.Commands[0].WaitsFor, e.Sentence, c.reason, c.waitsFor, c.text)
		}
		for reason, filter := range map[string]Filter{ReasonOutboxBlocked: {Stuck: true}, ReasonRetrying: {Reason: ReasonRetrying}} {
			filter.Saga = "checkout"
			page, err := List(t.Context(), w.pool, filter, At(now))
			livetest.Check(t, err)
			if listed := len(page.Sagas) == 1; listed != (reason == c.reason) {
				t.Errorf("%s: the filter %+v lists %+v", c.text, filter, page.Sagas)
			}
		}
	}

}

package overview_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// waiting adds commands to the table that were accepted an hour ago, and are due. Each has a key of its own.
func waiting(commandType, tenant string, n int) string {
	return fmt.Sprintf(`
INSERT INTO queued_commands (position, id, recorded_at, changed_at, due_at, hung_through, time_left, spent, failures, partition, schema_version, flags, line,
       behind, used_up, cancelled, declined, owner, key, type, content_type, tenant, correlation_id, causation_id, actor, headers, data)
SELECT p, gen_random_uuid(), now() - interval '1 hour', now(), now(), 0, '0', '0', 0, 0, 0, 0, 1, false, false, false, '{}', '%[2]s', 'k' || p, '%[1]s', '', '%[2]s', '', '', '', '', ''
  FROM (SELECT nextval('log_position') AS p FROM generate_series(1, %[3]d)) x;
INSERT INTO command_lanes (type, owner) VALUES ('%[1]s', '%[2]s') ON CONFLICT DO NOTHING`, commandType, tenant, n)
}

const (
	limited     = `INSERT INTO command_types (type, per_second) VALUES ('mail', 2.5)`
	breakerOpen = `UPDATE command_lanes SET opened_at = now() - interval '2 minutes', probe_at = now()`
	failedTwice = `UPDATE queued_commands SET line = 3, failures = 2, failing_since = now() - interval '2 minutes';
INSERT INTO operations (id, type, reason, accepted_at, failures, failing_since) SELECT id, type, 'secret', recorded_at, 2, failing_since FROM queued_commands`
	justArrived   = `UPDATE queued_commands SET recorded_at = now() WHERE position = (SELECT max(position) FROM queued_commands)`
	readsCommands = `; UPDATE consumers SET source = 'topic commands'`
)

func TestWaitingCommands(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newSystem(t)
	dispatcher := consumer("commands", "dispatcher", 1) + readsCommands
	const (
		paused = `INSERT INTO command_types (type, paused_at) VALUES ('mail', now() - interval '5 minutes');
INSERT INTO command_actions (command, position, type, action, actor, reason, result) VALUES ('00000000-0000-0000-0000-000000000000', 0, 'mail', 'pause', 'ann', 'typo', 'done')`
		oneKey     = `UPDATE queued_commands SET key = 'k'; UPDATE queued_commands SET behind = true, due_at = NULL WHERE position > (SELECT min(position) FROM queued_commands)`
		oneRuns    = `UPDATE queued_commands SET claimed_until = now() + interval '1 hour' WHERE position = (SELECT min(position) FROM queued_commands)`
		handedOver = `UPDATE queued_commands SET handover_until = now() + interval '1 hour'`
		inOutbox   = `INSERT INTO outbox (first_position, last_position, id, partition, topic, key, data, recorded_at)
SELECT position, position, id, 0, 'commands', key, '', recorded_at FROM queued_commands`
	)
	type sql = []string
	for _, c := range []struct {
		name            string
		setup           sql
		problems, first string
		lag, unintended int64
	}{
		{"busy workers", sql{dispatcher, waiting("mail", "", 3)}, "critical lag", "The command dispatcher is 1h behind (3 events).", 3, 3},
		{"no dispatcher", sql{dispatcher, died("true"), limited, waiting("mail", "", 3)}, "critical no_worker", "", 3, 3},
		{"retired dispatcher", sql{dispatcher, died("true"), `UPDATE segments SET owner = 'retired by ann: removed'`, waiting("mail", "", 3)},
			"critical no_worker", "", 3, 3},
		{"dispatcher that has never run", sql{waiting("mail", "", 3)}, "critical no_worker", "", 3, 3},
		{"limit", sql{dispatcher, limited, waiting("mail", "", 3), oneRuns}, "info commands_limited",
			"The limit of command type mail (2.5 per second) holds 3 commands, the oldest from 1h ago.", 3, 0},
		{"limit below the arrivals", sql{dispatcher, limited, waiting("mail", "", 3), justArrived}, "warning commands_limited",
			"The limit of command type mail (2.5 per second) holds 3 commands, the oldest from 1h ago, and more have kept arriving.", 3, 0},
		{"limit beside lag", sql{dispatcher, limited, waiting("mail", "", 3), waiting("charge", "", 1)}, "critical lag, info commands_limited",
			"The command dispatcher is 1h behind (1 event).", 4, 1},
		{"pause", sql{dispatcher, paused, waiting("mail", "", 3), oneKey}, "warning paused", "Command type mail was paused 5m ago by ann, which holds 3 commands.", 3, 0},
		{"pause without commands", sql{dispatcher, paused}, "info paused", "Command type mail was paused 5m ago by ann.", 0, 0},
		{"retries, also in the outbox", sql{dispatcher, waiting("charge", "", 2), failedTwice, oneRuns, inOutbox}, "warning commands_retrying",
			"The command dispatcher is retrying 2 commands of type charge, the oldest for 2m.", 2, 2},
		{"breaker", sql{dispatcher, waiting("charge", "acme", 2), failedTwice, waiting("charge", "acme", 3), oneRuns, breakerOpen}, "warning breaker_open",
			"The circuit breaker of command type charge for tenant acme has been open for 2m, and holds 5 commands.", 5, 5},
		{"breaker that has just opened", sql{dispatcher, waiting("charge", "", 2), failedTwice, breakerOpen, `UPDATE command_lanes SET opened_at = now() + interval '1 hour'`},
			"warning breaker_open", "The circuit breaker of command type charge has been open for 0s, and holds 2 commands.", 2, 2},
		{"breakers of two tenants", sql{dispatcher, waiting("charge", "acme", 2), waiting("charge", "bolt", 1), failedTwice, breakerOpen}, "warning breaker_open",
			"The circuit breaker of command type charge for tenant acme and 1 other has been open for 2m, and holds 3 commands.", 3, 3},
		{"slow receiver", sql{dispatcher, waiting("hook", "", 3), `UPDATE queued_commands SET aside_for = 7`}, "warning breaker_open",
			"Receivers of command type hook are down or slow, which holds 3 commands, the oldest from 1h ago. Any other receivers are served.", 3, 3},
		{"dead receiver", sql{dispatcher, waiting("hook", "", 2), failedTwice, waiting("hook", "", 3), `UPDATE queued_commands SET aside_for = 7`},
			"warning breaker_open", "Receivers of command type hook are down or slow, which holds 5 commands, the oldest from 1h ago. Any other receivers are served.", 5, 5},
		{"no handler", sql{dispatcher, waiting("charge", "", 2), handedOver}, "critical no_handler",
			"No running process can run 2 commands of type charge, the oldest from 1h ago.", 2, 2},
	} {
		s.exec(append(sql{`DELETE FROM consumers; DELETE FROM outbox; DELETE FROM operations; DELETE FROM queued_commands; DELETE FROM command_lanes;
DELETE FROM command_types; DELETE FROM command_actions`}, c.setup...)...)
		r := s.read()
		var found []string
		for _, p := range r.Problems {
			found = append(found, fmt.Sprint(p.Severity, " ", p.Kind))
			quotes := p.Kind == overview.BreakerOpen && c.name != "slow receiver" || p.Kind == overview.CommandsRetrying
			if p.Remedy == "" || strings.Contains(p.Summary+p.Remedy, "secret") || quotes != (p.Detail == "secret") {
				t.Errorf("%s: want a remedy, and the latest error only in Detail: %+v", c.name, p)
			}
		}
		if strings.Join(found, ", ") != c.problems || c.first != "" && r.Problems[0].Summary != c.first {
			t.Errorf("%s: got %+v, want %q, %q", c.name, r.Problems, c.problems, c.first)
		}
		if d := r.Consumers[0]; d.Lag.Count != c.lag || d.UnintendedLag().Count != c.unintended || c.lag > 0 && d.Lag.Age < time.Hour {
			t.Errorf("%s: got the lag %+v, of it unintended %+v; want %d and %d", c.name, d.Lag, d.UnintendedLag(), c.lag, c.unintended)
		}
	}

	s.exec(`DROP TABLE queued_commands, command_lanes, command_types`)
	if r := s.read(); len(r.Problems) > 0 {
		t.Errorf("a schema without the tables has the problems %+v", r.Problems)
	}
}

// A long wait of one type is sampled, and hides no other type.
func TestManyWaitingCommandsAreEstimated(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newSystem(t)
	const n = 20_000
	s.exec(consumer("commands", "dispatcher", 1)+readsCommands, waiting("mail", "", n), waiting("charge", "", 2), limited, breakerOpen+" WHERE type = 'charge'")
	s.exec("ANALYZE queued_commands")
	waits, err := queue.Table{Schema: "daybook"}.ReadWaits(t.Context(), s.reader)
	livetest.Check(t, err)
	if mail := waits.Groups[1]; !mail.Partial || mail.Count > n/2 {
		t.Errorf("got %+v, want a sample", mail)
	}
	got := s.read().WaitingCommands
	if mail := got[queue.ForLimit]; !mail.Estimated || mail.Count < n || got[queue.ForBreaker].Count != 2 || got[queue.ForBreaker].Estimated {
		t.Errorf("got %+v, want about %d commands under the limit, and 2 behind the breaker", got, n)
	}
}

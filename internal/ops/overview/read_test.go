package overview_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// system is a store whose workers are simulated by their rows. It is read on one connection with the runtime grants.
type system struct {
	*testing.T
	owner, reader *pgxpool.Pool
}

func newSystem(t *testing.T) system {
	owner := pgtest.New(t)
	cfg := livetest.RuntimeRole(t, owner, "daybook").Config()
	cfg.MaxConns, cfg.MinConns = 1, 0
	return system{t, owner, livetest.Connect(t, cfg)}
}

func (s system) exec(sql ...string) {
	s.Helper()
	livetest.Exec(s, s.owner, "SET LOCAL search_path = daybook;"+strings.Join(sql, ";"))
}

func (s system) read() overview.Reading {
	s.Helper()
	r, err := overview.Read(s.Context(), s.reader, "")
	livetest.Check(s, err)
	return r
}

// consumer has two segments at the end of the log, both with a live worker.
func consumer(name, kind string, version int) string {
	return fmt.Sprintf(`
INSERT INTO consumers (consumer, version, kind, since) VALUES ('%[1]s', %[3]d, '%[2]s', now() - interval '1 day');
INSERT INTO segments (consumer, version, segment, first_partition, last_partition, owner, expires_at, floor)
SELECT '%[1]s', %[3]d, n, n * 32, n * 32 + 31, 'worker', now() + interval '1 hour', (SELECT coalesce(max(position), 0) FROM events)
  FROM generate_series(0, 1) n WHERE '%[2]s' <> 'inline'`, name, kind, version)
}

func build(version int, role, intent string) string {
	return consumer("orders", "projection", version) + fmt.Sprintf(`;
DELETE FROM projection_versions WHERE version = %[1]d;
INSERT INTO projection_versions (consumer, version, role, intent) VALUES ('orders', %[1]d, '%s', '%s')`, version, role, intent)
}

func died(where string) string {
	return `UPDATE segments SET expires_at = now() - interval '1 hour' WHERE ` + where
}

// events and messages are an hour old, and alternate between the two segments.
func events(n int) string {
	return fmt.Sprintf(`
INSERT INTO events (position, id, stream_id, version, partition, type, schema_version, content_type, data, recorded_at)
SELECT p, gen_random_uuid(), 'order-' || p, 1, p %% 2 * 32, 'placed', 1, 'text/plain', '', now() - interval '1 hour'
  FROM (SELECT nextval('log_position') AS p FROM generate_series(1, %d)) x`, n)
}

func messages(topic string, n int) string {
	return fmt.Sprintf(`
INSERT INTO outbox (first_position, last_position, partition, topic, key, data, recorded_at)
SELECT p, p, p %% 2 * 32, '%s', 'k', '', now() - interval '1 hour' FROM (SELECT nextval('log_position') AS p FROM generate_series(1, %d)) x`, topic, n)
}

func instance(key, set string) string {
	return fmt.Sprintf(`
INSERT INTO sagas (saga, key, run, version, kind, state, progress, content_type, data, started_by)
VALUES ('checkout', '%[1]s', 1, 1, 'flow', 'running', '{}', '', '', gen_random_uuid());
UPDATE sagas SET %s WHERE key = '%[1]s'`, key, set)
}

func job(name, dueIn, seenAgo string) string {
	return fmt.Sprintf(`
INSERT INTO schedules (job, tenant, expression, zone, missed, overlap, too_late, next_slot, seen_at)
VALUES ('%s', '', '* * * * *', 'UTC', 'once', 'forbid', '0', now() + interval '%s', now() - interval '%s')`, name, dueIn, seenAgo)
}

func TestProblems(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newSystem(t)
	s.exec(events(10))
	const (
		behind   = `UPDATE segments SET floor = 4`
		deployed = `UPDATE projection_versions SET seen_until = now() + interval '1 hour'`
		advanced = `UPDATE segments SET committed_at = now() WHERE expires_at > now()`
		released = `UPDATE segments SET owner = '', expires_at = now()`
		first    = `UPDATE projection_versions SET target = 10`
		pause    = `UPDATE consumers SET state = 'paused'`
		retire   = `UPDATE segments SET owner = 'retired by ann: removed'`
		parked   = `INSERT INTO parked (consumer, version, sequence, partition, state, first_position, last_position) VALUES ('orders', 1, 'k', 0, 'parked', 1, 1)`
		stuck    = `stuck_since = now() - interval '1 hour', stuck_step = 'pay', stuck_text = 'secret', stuck = `
		erasure  = `INSERT INTO erasures (subject, number, actor, reason, requested_at) VALUES ('secret', 1, '', '', now() - interval '1 hour')`
	)
	active, relay := build(1, "active", "auto"), consumer("outbox-relay", "relay", 1)
	subscriber := consumer("mail", "projection", 1) + `; UPDATE consumers SET source = 'topic mail'`
	dispatcher := consumer("commands", "dispatcher", 1) + `; UPDATE consumers SET source = 'topic commands'`
	retried := waiting("charge", "", 2) + ";" + failedTwice
	manager := consumer("saga-checkout", "saga", 1) + ";" + consumer("saga-checkout-replies", "saga", 1)
	failing := func(key, step string) string {
		return instance(key, `retries_since = now(), progress = convert_to(format('{"steps": [{"name": "pay", "text": "secret", %s, "failedAt": %s, "sentAt": %2$s}]}',
'`+step+`', to_json(now() - interval '13 minutes')), 'UTF8')`)
	}
	restarted := func(times string) string {
		return `UPDATE segments SET restarted_at = now() - interval '1 second', restarts_settle_at = 'infinity', restarts = ` + times
	}
	suspect := func(owner, ago string) string {
		return `INSERT INTO suspects (consumer, version, messages, deaths, owner, noted_at) VALUES ('orders', 1, '{1}', 3, '` + owner + `', now() - interval '` + ago + `')`
	}
	type sql = []string
	for _, c := range []struct {
		name            string
		setup           sql
		problems, first string // those that need attention, and the headline
	}{
		{"no consumers", nil, "", "Nothing needs attention."},
		{"idle", sql{active, relay, consumer("limits", "inline", 1)}, "", ""},
		{"dead segment at zero lag", sql{active, died("segment = 1")}, "critical no_worker", "Projection orders v1 has had no worker for 1h."},
		{"dead process", sql{active, relay, died("true")}, "critical no_worker", "2 consumers have had no worker for 1h (orders, outbox-relay)."},
		{"never started", sql{relay, `UPDATE segments SET expires_at = '-infinity'`}, "critical no_worker", ""},
		{"leases revoked by a switch", sql{active, deployed, `UPDATE segments SET expires_at = '-infinity'`}, "", ""},
		{"previous version", sql{build(1, "retired", "auto"), behind, died("true"), parked, build(2, "active", "auto")}, "", ""},
		{"cancelled build", sql{build(2, "building", "rejected"), behind, pause, active}, "", ""},
		{"rebuild", sql{active, build(-1, "building", "auto"), behind + " WHERE version = -1", advanced}, "", ""},
		{"hung rebuild", sql{active, build(-1, "building", "auto"), behind + " WHERE version = -1"},
			"warning rebuild", "The rebuild of projection orders v1 has made no progress for 1h."},
		{"crash loop of a build", sql{active, build(2, "building", "auto"), behind + " WHERE version = 2", released + " WHERE version = 2"}, "warning rebuild", ""},
		{"crash loop of a first build", sql{active, first, behind, released}, "warning rebuild", ""},
		{"restart during a first build", sql{active, first, behind, advanced, released}, "", ""},
		{"deployment", sql{active, died("true"), build(2, "building", "auto"), behind, advanced}, "", ""},
		{"rolled-back deployment", sql{build(2, "active", "auto"), died("true"), build(1, "retired", "auto"), behind, advanced}, "", ""},
		{"forgotten manual switch", sql{active, died("true"), build(2, "building", "manual")}, "critical no_worker", ""},
		{"dead during a deployment", sql{active, build(2, "building", "auto"), died("true")}, "critical no_worker, warning rebuild", ""},
		{"blocked build", sql{build(2, "building", "auto"), `UPDATE projection_versions SET problem = 'secret'`, active}, "warning rebuild", ""},
		{"killed once", sql{active, relay, restarted("1")}, "", ""},
		{"crash loop", sql{active, relay, restarted("3"), behind + " WHERE consumer = 'orders'"}, "critical crash_loop, critical lag",
			"A process keeps dying: it is in a crash loop, and has restarted 3 times without progress."},
		{"crash loop with a suspect", sql{active, relay, restarted("3"), suspect("worker", "0")}, "critical crash_loop",
			"Projection orders v1 is in a crash loop: the process has died and restarted 3 times without progress."},
		{"isolated message", sql{active, relay, restarted("5"), suspect("", "0"), parked}, "warning dead_letters", ""},
		{"death after an isolation", sql{active, relay, restarted("6"), suspect("", "10 seconds"), parked}, "critical crash_loop, warning dead_letters", ""},
		{"crash loop that was given up", sql{active, restarted("3"), died("true")}, "critical crash_loop, critical no_worker", ""},
		{"progress after a crash loop", sql{active, restarted("3"), advanced}, "", ""},
		{"progress beside a message that kills", sql{active, restarted("3"), advanced, suspect("worker", "0")}, "critical crash_loop",
			"Projection orders v1 is in a crash loop: the process has died and restarted 2 times without progress."},
		{"old note of a process that now lives", sql{active, suspect("worker", "1 minute")}, "", ""},
		{"lag", sql{active, behind}, "critical lag", "Projection orders v1 is 1h behind (6 events)."},
		{"lag between two leases", sql{active, behind, released}, "critical lag", "Projection orders v1 is 1h behind (6 events)."},
		{"lag of a dead worker", sql{active, behind, died("true")}, "critical no_worker", ""},
		{"lag before a manual switch", sql{active, build(2, "building", "manual"), behind + " WHERE version = 2"}, "critical lag", ""},
		{"relay between two leases", sql{relay, messages("mail", 3), released}, "critical outbox_stale", ""},
		{"partitions ahead of their segment", sql{active, behind,
			`INSERT INTO checkpoints (consumer, version, partition, applied) VALUES ('orders', 1, 0, 10), ('orders', 1, 32, 9)`}, "", ""},
		{"stopped", sql{active, behind, died("true"), `UPDATE consumers SET state = 'stopped', reason = 'secret'`}, "critical stopped", ""},
		{"paused and removed", sql{active, behind, died("true"), pause}, "", ""},
		{"paused and deployed", sql{active, behind, died("true"), pause, deployed}, "warning paused", ""},
		{"paused, and the next version deployed", sql{build(2, "building", "auto"), deployed, active, behind, died("true"), pause}, "warning paused", ""},
		{"retired saga", sql{manager, behind, died("true"), pause + `, reason = 'retired by ann: done'`}, "", ""},
		{"ahead of the log", sql{active, `UPDATE segments SET floor = 999`}, "critical checkpoint_ahead", ""},
		{"inbox", sql{consumer("stock", "inbox", 1), `UPDATE segments SET floor = segment * 999`}, "", ""},
		{"previous inbox version", sql{consumer("stock", "inbox", 1), died("true"), consumer("stock", "inbox", 2)}, "", ""},
		{"dead inbox", sql{consumer("stock", "inbox", 1), consumer("stock", "inbox", 2), died("true")}, "critical no_worker", "Consumer stock has had no worker for 1h."},
		{"no dispatcher", sql{messages("commands", 1)}, "critical no_worker", "The command dispatcher has had no worker for 1h."},
		{"retired inbox", sql{consumer("stock", "inbox", 1), died("true"), retire}, "", ""},
		{"retired inbox that ran again", sql{consumer("stock", "inbox", 1), died("true"), retire + " WHERE segment = 0"}, "critical no_worker", ""},
		{"retired relay", sql{relay, messages("mail", 2), `UPDATE segments SET floor = currval('log_position')`, died("true"), retire, messages("saga-x-replies", 1)}, "", ""},
		{"retired relay with work", sql{relay, died("true"), retire, messages("mail", 1)}, "critical no_worker", ""},
		{"retired dispatcher with work", sql{consumer("commands", "dispatcher", 1), `UPDATE consumers SET source = 'topic commands'`, died("true"), retire, messages("commands", 1)},
			"critical no_worker", ""},
		{"retried commands", sql{dispatcher, retried}, "warning commands_retrying",
			"The command dispatcher is retrying 2 commands of type charge, the oldest for 2m."},
		{"lag that retries do not explain", sql{dispatcher, messages("commands", 3), retried}, "critical lag, warning commands_retrying", ""},
		{"failed command", sql{`INSERT INTO failed_commands VALUES (gen_random_uuid(), 1, '', '', false, 5, now(), now(), '', 'charge', '', '', '', '', '', '', 'secret')`},
			"warning commands_failed", "A queued command of type charge has failed for good."},
		{"quiet topic", sql{subscriber, behind, messages("saga-x-replies", 3)}, "", ""},
		{"busy topic", sql{subscriber, messages("mail", 3), messages("saga-x-replies", 3)}, "critical lag, warning outbox_stale", "Projection mail v1 is 1h behind (3 events)."},
		{"broker outage", sql{relay, messages("mail", 3)}, "critical outbox_stale", "The outbox has 3 unpublished messages, the oldest from 1h ago."},
		{"no relay", sql{messages("mail", 1), messages("saga-checkout-replies", 1)}, "warning outbox_stale", "The outbox holds 1 message, but no relay has ever run."},
		{"stuck saga", sql{active, parked, erasure, manager, instance("812", stuck+"'dead_letter'")},
			"warning saga_stuck, warning dead_letters, warning erasure_pending", "Saga checkout 812 is stuck at step pay because a command or event failed."},
		{"failed compensation", sql{manager, instance("1", stuck+"'dead_letter'"), instance("2", stuck+"'compensation_failed'")},
			"critical saga_stuck", "Saga checkout has 2 stuck instances, the oldest for 1h."},
		{"failing step", sql{manager, failing("1", `"state": "retrying", "attempts": 9`)}, "warning retrying", "Step pay of saga checkout 1 has been failing for 13m (9 attempts)."},
		{"failing step during an attempt", sql{manager, failing("1", `"state": "waiting", "attempts": 9`), failing("2", `"state": "undo later", "undoAttempts": 2`)}, "warning retrying", ""},
		{"first retry", sql{manager, failing("1", `"state": "retrying", "attempts": 1`)}, "", ""},
		{"retry that awaits its answer", sql{manager, failing("1", `"state": "waiting", "attempts": 9, "carried": true`)}, "", ""},
		{"failing timer", sql{`INSERT INTO saga_names (saga) VALUES ('checkout') ON CONFLICT DO NOTHING`, `INSERT INTO timers (queue, name, due_at, visible_at, attempts, error)
VALUES ('saga:checkout', '1:7:1:remind', now() - interval '1 hour', now() + interval '1 hour', 9, 'secret')`},
			"warning retrying", "Timer remind of saga checkout 7 has been failing for 1h (9 attempts)."},
		{"failing job", sql{job("export", "1 hour", "0"),
			`INSERT INTO schedule_firings (job, tenant, slot, state, failures, error) VALUES ('export', '', now() - interval '1 hour', 'retrying', 9, 'secret')`},
			"warning retrying", "Job export has been failing for 1h (9 attempts)."},
		{"failing job that was deleted", nil, "", ""},
		{"failing erasure", sql{active, erasure, `INSERT INTO projection_erasures VALUES ('orders', 1, 'secret', 'secret')`}, "warning retrying, warning erasure_pending", ""},
		{"new failed message", sql{active, parked, `UPDATE parked SET state = 'retrying', since = now() + interval '1 hour'`}, "", ""},
		{"message that keeps failing", sql{active, parked, `UPDATE parked SET state = 'retrying', since = now() - interval '1 hour'`}, "warning dead_letters", ""},
		{"emptied version", sql{build(2, "active", "auto"), build(1, "retired", "auto"), first, behind + " WHERE version = 1", died("version = 1")}, "", ""},
		{"emptied version deployed again", sql{build(2, "active", "auto"), build(1, "retired", "auto"), first, behind + " WHERE version = 1", advanced}, "warning rebuild",
			"Projection orders v1 is retired but deployed again, and its rows are incomplete: it has replayed 40% of the log."},
		{"paused instance", sql{manager, instance("1", "paused_at = now()")}, "", ""},
		{"overdue timer", sql{manager, instance("1", "awaits = ''"),
			`INSERT INTO timers (queue, name, due_at, visible_at) VALUES ('saga:checkout', 'x', now() - interval '1 hour', now() - interval '1 hour')`},
			"critical timers_overdue", ""},
		{"removed job", sql{job("old", "-1 hour", "1 hour"), job("report", "1 hour", "0")}, "", ""},
		{"dead scheduler", sql{job("old", "-1 hour", "1 hour"), job("report", "1 hour", "1 hour")}, "warning schedule_late", ""},
		{"schedules", sql{job("report", "-1 hour", "0"),
			`INSERT INTO schedule_firings (job, tenant, slot, state, error, ended_at) VALUES ('report', '', now(), 'failed', 'secret', now())`},
			"warning schedule_late, warning schedule_failed", "Schedule report is 1h late."},
	} {
		s.exec(append(sql{`DELETE FROM consumers; DELETE FROM outbox; DELETE FROM sagas; DELETE FROM timers; DELETE FROM erasures; DELETE FROM schedules; DELETE FROM operations;
DELETE FROM failed_commands; DELETE FROM suspects; DELETE FROM queued_commands; DELETE FROM command_lanes`}, c.setup...)...)
		r := s.read()
		var found []string
		for _, p := range r.Attention() {
			found = append(found, fmt.Sprint(p.Severity, " ", p.Kind))
			if p.Remedy == "" || strings.Contains(p.Summary+p.Remedy, "secret") {
				t.Errorf("%s: want a remedy, and no stored error outside Detail: %+v", c.name, p)
			}
		}
		if _, first := r.Headline(); strings.Join(found, ", ") != c.problems || c.first != "" && first != c.first {
			t.Errorf("%s: got %+v, want %q, %q", c.name, r.Problems, c.problems, c.first)
		}
	}
}

func TestRollbackToCodeThatCannotReadTheLog(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	s.exec(events(10))
	s.exec(build(2, "active", "auto"), build(1, "retired", "auto"), died("true"), `UPDATE segments SET floor = 4`,
		`UPDATE projection_versions SET seen_until = now() + interval '1 hour' WHERE version = 1`,
		`UPDATE segments SET owner = 'waiting for a process with newer code' WHERE version = 1`)
	for _, change := range []string{"target = 0", "target = 10", "intent = 'requested'"} {
		s.exec(`UPDATE projection_versions SET ` + change + ` WHERE version = 1`)
		p := s.read().Problems
		if all := fmt.Sprint(p); !strings.HasPrefix(p[0].Summary, "Projection orders v1 is waiting for newer code") || !strings.Contains(p[0].Remedy, "has v2 again") ||
			strings.Contains(all, "drop") || strings.Contains(all, "erasure") || strings.Contains(all, "Start the") {
			t.Errorf("%s: got %s, want only the advice to deploy v2 again", change, all)
		}
	}
	s.exec(`UPDATE segments SET owner = ''`, `UPDATE projection_versions SET intent = 'auto'`)
	if all := fmt.Sprint(s.read().Problems); strings.Contains(all, "drop") || strings.Contains(all, "erasure") {
		t.Errorf("got %s, want no mention of dropping or of an erasure", all)
	}
	s.exec(`INSERT INTO erasures (subject, number, actor, reason, requested_at) VALUES ('ann', 1, '', '', now())`)
	if all := fmt.Sprint(s.read().Problems); !strings.Contains(all, "An erasure empties") {
		t.Errorf("got %s, want the erasure as a cause", all)
	}
}

func TestMissingWorkersNameARoleWithoutGrants(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	s.exec(build(1, "active", "auto"), died("true"), `INSERT INTO processes VALUES ('p', '', 1, '', '', '{}', now(), now(), now(), false, '[]', '0')`)
	if got := s.read().Problems[0].Remedy; strings.Contains(got, "Role") || !strings.Contains(got, "lost access") {
		t.Errorf("got remedy %q, want lost access as a possible cause, and no role", got)
	}
	var role string
	livetest.Check(t, s.reader.QueryRow(t.Context(), "SELECT current_user").Scan(&role))
	s.exec(fmt.Sprintf("REVOKE ALL ON ALL TABLES IN SCHEMA daybook FROM %[1]q; REVOKE ALL ON ALL FUNCTIONS IN SCHEMA daybook FROM %[1]q", role))
	s.reader = s.owner
	if got := s.read().Problems[0].Remedy; !strings.HasPrefix(got, "Role "+role+" is connected, but has no permission") {
		t.Errorf("got remedy %q, want role %s", got, role)
	}
}

func TestLagIgnoresUnusedPositions(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	s.exec(build(1, "active", "auto"), events(6000), `SELECT setval('log_position', 906000)`,
		`UPDATE store SET skipped = ARRAY[int8range(6000, 906000, '(]')]`, events(10))
	if lag := s.read().Consumers[0].Lag; !lag.Estimated || lag.Count < 6008 || lag.Count > 6010 {
		t.Errorf("lag %+v, want an estimate of 6010", lag)
	}
	s.exec(`UPDATE segments SET floor = 5990`)
	if c := s.read().Consumers[0]; c.Lag.Estimated || c.Lag.Count != 20 || c.Progress < 0.99 {
		t.Errorf("%+v, want a lag of exactly 20", c)
	}
}

// An import writes one stream after another, so the events after a checkpoint say little about the rest of the log.
func TestLagOfSegmentsAddsUpToTheLog(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	s.exec(build(1, "active", "auto"), strings.Replace(events(24_000), "p % 2 * 32", "(p > 12000)::int * 32", 1))
	for _, checkpoints := range [][2]int64{{0, 12_000}, {0, 0}, {2000, 15_000}} {
		s.exec(fmt.Sprintf(`UPDATE segments SET floor = CASE segment WHEN 0 THEN %d ELSE %d END`, checkpoints[0], checkpoints[1]))
		c := s.read().Consumers[0]
		for i, want := range []int64{12_000 - checkpoints[0], 24_000 - max(checkpoints[1], 12_000)} {
			if got := c.Segments[i].Lag.Count; got < want*9/10 || got > want*11/10 || c.Lag.Count > 24_000 {
				t.Errorf("checkpoints %v: segment %d lags by %d of %d events, want about %d", checkpoints, i, got, c.Lag.Count, want)
			}
		}
	}
}

// The reader's role cannot see the age of the owner's transaction, so the hidden events date the stall.
func TestStalledSafeHead(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	store := livetest.Store(t, s.owner, pgstore.Config{})
	tx, err := s.owner.Begin(t.Context())
	livetest.Check(t, err)
	defer func() { _ = tx.Rollback(t.Context()) }()
	event := eventstore.EventData{Type: "placed", SchemaVersion: 1, ContentType: "text/plain"}
	_, err = livetest.InTx(store, tx).Append(t.Context(), eventstore.To(eventstore.NewStreamID("cart", "1"), eventstore.NoStream, event))
	livetest.Check(t, err)
	s.exec(events(1))

	p := s.read().Problems
	if len(p) != 1 || p[0].Kind != overview.SafeHeadStalled || !strings.Contains(p[0].Remedy, fmt.Sprint(tx.Conn().PgConn().PID())) {
		t.Errorf("problems %+v, want the open transaction", p)
	}
	livetest.Check(t, tx.Commit(t.Context()))
	if r := s.read(); len(r.Problems) > 0 || r.Log.SafeHead != 2 {
		t.Errorf("after the commit: %+v", r)
	}
	s.exec(`DROP TABLE erasures CASCADE`)
	if _, err := overview.Read(t.Context(), s.reader, ""); err == nil {
		t.Error("an unreadable part was reported as empty")
	}
}

// Each consumer is 36,000 events behind, and 1,000 arrive per second.
func TestEstimate(t *testing.T) {
	t.Parallel()
	reading := func(second, head int64, checkpoints ...int64) overview.Reading {
		r, lag := overview.Reading{At: time.Unix(second, 0), Log: overview.Log{SafeHead: head}}, overview.Backlog{Age: time.Minute}
		for i, at := range checkpoints {
			r.Consumers = append(r.Consumers, overview.Consumer{
				Version: i, State: overview.Running, Lag: lag, Segments: []overview.Segment{{Checkpoint: head}, {Checkpoint: at, Lag: lag}},
			})
		}
		return r
	}
	r := reading(10, 100_000, 64_000, 64_000, 64_000, 64_000)
	r.Estimate(reading(0, 90_000, 52_000, 44_000, 54_000))
	var got []string
	for _, c := range r.Consumers {
		got = append(got, c.CatchUp.String())
	}
	if want := []string{"3m", "36s", "not gaining", "-"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

package commands

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// storePuts lets a dispatcher move n commands of type put to the table, and stops it.
func (f *fixture) storePuts(n int, put func(till string)) {
	f.t.Helper()
	f.exec("INSERT INTO daybook.command_types (type, paused_at) VALUES ('till.put', now())")
	stop := f.start(f.dispatcher(nil, Config{}))
	for i := range n {
		put(fmt.Sprint(i % 3))
	}
	f.awaitRows(n)
	livetest.Until(f.t, f.pool, "the checkpoint passes the rows", "SELECT max(position) <= (SELECT floor FROM daybook.segments WHERE consumer = 'commands') FROM daybook.queued_commands")
	livetest.Check(f.t, stop())
	f.exec("DELETE FROM daybook.command_types")
}

// copyRows adds n copies of a row, which have their own keys and follow the checkpoint.
func copyRows(n int) string {
	return fmt.Sprintf(`
SELECT daybook.ensure_ranges(2 + %[1]d / range_size::int) FROM daybook.store;
INSERT INTO daybook.queued_commands
SELECT c.* FROM (SELECT q FROM daybook.queued_commands q LIMIT 1) r, generate_series(1, %[1]d) n,
       LATERAL (SELECT jsonb_build_object('position', nextval('daybook.log_position'), 'id', gen_random_uuid(), 'key', n) AS j OFFSET 0) x,
       jsonb_populate_record(r.q, x.j) c`, n)
}

// A dispatcher of release b12a9cb may have run through the migration.
func TestLeaseOfAnOlderDispatcher(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	s := newSender(f)
	f.storePuts(2, s.put)
	f.exec("UPDATE daybook.segments SET floor = 0; DELETE FROM daybook.checkpoints; DELETE FROM daybook.processes")
	const (
		standsBy = "no rows"
		handBack = "daybook command hand-back"
		cancel   = "UPDATE daybook.queued_commands SET cancelled = true"
		newer    = `INSERT INTO daybook.processes (id, host, pid, build, version, roles, started_at, seen_at, expires_at, workers, skew, knows_queue)
VALUES ('', '', 1, '', '', '{}', now(), now(), now() + interval '1 hour', '[{"kind": "consumer", "name": "commands"}]', '0', true);`
	)
	for _, c := range []struct{ name, setup, want string }{
		{"the outbox has all commands", "", ""},
		{"the checkpoint has passed one", "UPDATE daybook.segments SET floor = (SELECT min(position) FROM daybook.queued_commands)", handBack},
		{"its partition has passed one", "INSERT INTO daybook.checkpoints SELECT 'commands', 1, '', partition, position FROM daybook.queued_commands LIMIT 1", handBack},
		{"too many rows", copyRows(20_000), handBack},
		{"a cancellation without a request", cancel, handBack},
		{"a requested cancellation", cancel + `; INSERT INTO daybook.command_actions (command, position, type, action, actor, reason, result)
SELECT id, position, type, 'cancel', '', '', '' FROM daybook.queued_commands`, ""},
		{"a paused type", "INSERT INTO daybook.command_types (type, paused_at) VALUES ('other', now())", "daybook command resume"},
		{"a live claim", "UPDATE daybook.queued_commands SET claimed_until = now() + interval '1 hour'", standsBy},
		{"an expired claim", "UPDATE daybook.queued_commands SET claimed_until = now()", ""},
		{"a newer dispatcher may take the lease", newer + "UPDATE daybook.segments SET expires_at = clock_timestamp()", standsBy},
		{"it has not taken the lease", newer + "UPDATE daybook.segments SET expires_at = now() - interval '4 seconds'", "must not run beside"},
	} {
		tx, err := f.pool.Begin(t.Context())
		livetest.Check(t, err)
		livetest.Exec(t, tx, c.setup)
		older := registry.Lease{Ref: registry.Ref{Store: "daybook", Name: dispatcherName, Version: dispatcherVersion}, Owner: "host/1/0123456789ab", Duration: time.Minute}
		switch _, err := older.Take(t.Context(), tx); {
		case (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want):
			t.Errorf("%s: got %v, want %q", c.name, err, c.want)
		case err == nil && livetest.QueryValue[bool](t, tx, "SELECT EXISTS (SELECT FROM daybook.queued_commands UNION ALL SELECT FROM daybook.command_lanes)"):
			t.Errorf("%s: the rows remain, and would run again", c.name)
		case err == nil:
			_, err := tx.Exec(t.Context(), "INSERT INTO daybook.command_types (type, paused_at) VALUES ('other', now())")
			if err == nil || !strings.Contains(err.Error(), "cannot pause") {
				t.Errorf("%s: got %v, want the refusal of a pause that the leader would ignore", c.name, err)
			}
		}
		livetest.Check(t, tx.Rollback(t.Context()))
	}
}

// An earlier leader has held its checkpoint before the rows, and has offered their commands. One is still claimed.
func TestLeaderTakesOverAHeldCheckpointAndOffers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	s := newSender(f)
	f.storePuts(6, s.put)
	f.exec(`UPDATE daybook.segments SET floor = 0; DELETE FROM daybook.checkpoints; DELETE FROM daybook.processes;
INSERT INTO daybook.command_offers (position, type, rank, epoch) SELECT position, type, position, 1 FROM daybook.queued_commands;
UPDATE daybook.command_offers SET token = gen_random_uuid(), expires_at = now() + interval '1 hour' WHERE position = (SELECT min(position) FROM daybook.command_offers)`)
	s.put("0")
	f.start(f.dispatcher(nil, Config{}))
	livetest.Until(t, f.pool, "the open offers are withdrawn, and the other keys finish", `
SELECT (SELECT count(*) FROM daybook.command_offers) = 1 AND count(*) >= 4 FROM daybook.operations WHERE finished_at IS NOT NULL`)
	if n := queryValue[int](f, "SELECT count(*) FROM daybook.operations WHERE finished_at IS NOT NULL"); n != 4 {
		t.Errorf("%d commands have finished, want only the 4 whose key has no claimed offer", n)
	}
	f.exec("UPDATE daybook.command_offers SET expires_at = now()")
	s.wantAllDone()
	f.awaitRows(0)
}

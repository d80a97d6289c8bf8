package postgres_test

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// A process of release b12a9cb has run through the migration. Its name ends with 12 digits, and a newer one with 14.
func TestOlderWorkersAreRefusedBesideNewerOnes(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	mustExec(t, pool, `
INSERT INTO daybook.consumers (consumer, version, kind) VALUES ('view', 1, 'projection');
INSERT INTO daybook.segments (consumer, version, segment, first_partition, last_partition) VALUES ('view', 1, 0, 0, 63);
INSERT INTO daybook.timers (queue, name, due_at, visible_at) VALUES ('q', 't', now(), now());
INSERT INTO daybook.command_offers (position, type, rank, epoch) VALUES (1, 't', 1, 1)`)
	const (
		lease    = `UPDATE daybook.segments SET owner = 'host/1/0123456789ab#01', expires_at = now() + interval '1 hour';`
		timer    = `UPDATE daybook.timers SET owner = 'host/1/0123456789ab';`
		offer    = `UPDATE daybook.command_offers SET token = gen_random_uuid(), expires_at = now() + interval '1 hour';`
		imported = `INSERT INTO daybook.imports VALUES (1, 1);`
		newer    = `INSERT INTO daybook.processes (id, host, pid, build, version, roles, started_at, seen_at, expires_at, workers, skew, knows_queue)
VALUES ('', '', 1, '', '', '{}', now(), now(), now(), '[]', '0', true);`
		refused = "must not run beside the newer release"
	)
	for _, c := range []struct{ name, before, statement, want string }{
		{"alone", "", lease + timer + offer, ""},
		{"a newer process ended before the migration", newer + `UPDATE daybook.processes SET expires_at = now() - interval '1 year'`, lease, ""},
		{"a lease", newer, lease, refused},
		{"a renewal", lease + newer, `UPDATE daybook.segments SET expires_at = now() + interval '2 hours'`, refused},
		{"a timer", newer, timer, refused},
		{"an offer", newer, offer, refused},
		{"a lease after an import", imported, lease, refused},
		{"a commit under its lease", lease + newer, `UPDATE daybook.segments SET floor = 1, committed_at = now()`, ""},
		{"the release of its lease", lease + newer, `UPDATE daybook.segments SET owner = '', expires_at = '-infinity'`, ""},
		{"a newer worker", newer, strings.ReplaceAll(lease+timer, "89ab", "89abcd") + imported, ""},
		{"an import during its lease", lease, imported, "host/1/0123456789ab#01 runs an earlier release"},
		{"an import after its lease", lease + `UPDATE daybook.segments SET expires_at = now()`, imported, ""},
	} {
		tx, err := pool.Begin(t.Context())
		livetest.Check(t, err)
		livetest.Exec(t, tx, c.before)
		if _, err := tx.Exec(t.Context(), c.statement); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", c.name, err, c.want)
		}
		livetest.Check(t, tx.Rollback(t.Context()))
	}
}

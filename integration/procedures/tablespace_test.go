package procedures

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
)

func TestCopyAndSwap(t *testing.T) {
	t.Parallel()
	t.Run("installed", func(t *testing.T) { copyAndSwap(t, pgserver.Binaries{}) })
	t.Run("18", func(t *testing.T) { copyAndSwap(t, postgres18(t)) })
}

func copyAndSwap(t *testing.T, bin pgserver.Binaries) {
	t.Parallel()
	s := newArchiveSite(t, bin)
	s.shell("daybook migrate --index-events", "DAYBOOK_DATABASE_URL="+s.url("owner"))
	app, stopApp := s.run("app", 1)
	acme := daybook.WithTenant(t.Context(), "acme")
	_, err := app.Send(apptest.AddTenant(t, app, "leaving"), "1", apptest.Place{Cents: 500})
	livetest.Check(t, err)
	s.place(app, "doomed")
	s.place(app, "kept")
	s.fillPartition(app)
	livetest.Exec(t, s.admin, `
CREATE INDEX own_index ON daybook.events_1 (actor);
ALTER TABLE daybook.events_1 ENABLE ROW LEVEL SECURITY, REPLICA IDENTITY FULL;
GRANT SELECT (position) ON daybook.events_1 TO pg_monitor;
ALTER DEFAULT PRIVILEGES FOR ROLE owner GRANT TRIGGER ON TABLES TO pg_monitor;
CREATE PUBLICATION feed FOR TABLE daybook.events`)
	livetest.Exec(t, s.admin, "SELECT pg_create_logical_replication_slot('feed', 'pgoutput')")
	want := s.describePartition("stream_id = 'order-acme/kept'")
	stopOrders := placeOrders(acme, t, app)
	s.follow("Choose a table partition")

	// A snapshot from before the copy would miss its rows, so it holds the script up.
	report := s.begin("SELECT 1")
	copied := make(chan string, 1)
	go func() { copied <- s.failureOf("Copy") }()
	livetest.Until(t, s.admin, "the copy waits for the report",
		"SELECT EXISTS (SELECT FROM pg_stat_progress_create_index WHERE current_locker_pid = $1)", report.Conn().PgConn().PID())
	s.place(app, "during-the-copy")
	livetest.Check(t, report.Rollback(t.Context()))
	if failure := <-copied; failure != "" {
		t.Fatal(failure)
	}

	_, err = app.DeleteStream(acme, apptest.OrderType.Stream("doomed"), "support", "ticket 7")
	wantHeldByCopy(t, err)
	livetest.Check(t, app.Tenants().Suspend(t.Context(), "leaving", "support", "ticket 8"))
	_, err = app.Tenants().Delete(t.Context(), "leaving", "support", "ticket 8")
	wantHeldByCopy(t, err)
	_, err = app.Forget(acme, "ann", "support", "ticket 9")
	livetest.Check(t, err)

	dump := s.begin("LOCK daybook.events IN ACCESS SHARE MODE")
	s.wantFailure("Swap", "timeout")
	s.place(app, "after-the-timeout")
	livetest.Check(t, dump.Rollback(t.Context()))
	s.follow("Swap")
	s.place(app, "after-the-swap")
	orders := stopOrders() + 5

	livetest.Until(t, s.admin, "the workers remove the deleted events",
		"SELECT NOT EXISTS (SELECT FROM daybook.events WHERE stream_id IN ('order-acme/doomed', 'order-leaving/1'))")
	if got := s.describePartition("true"); !slices.Equal(got, want) {
		t.Errorf("the table partition has\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	if left := livetest.QueryColumn[string](t, s.admin, `
SELECT relname::text FROM pg_class c LEFT JOIN pg_index i ON i.indexrelid = c.oid
 WHERE 'daybook.events_1'::regclass IN (c.oid, i.indrelid) AND reltablespace = 0`); len(left) > 0 {
		t.Errorf("%q are still in the default tablespace", left)
	}
	livetest.Eventually(t, "the publication sends the deletion", func() bool { return s.published("D", "order-acme/doomed") })
	if s.published("I", "order-acme/kept") {
		t.Error("the publication has sent a copied event")
	}

	stopApp()
	_, stopApp = s.run("owner", 1) // who may rebuild the handler projections
	livetest.Until(t, s.admin, "the deletions complete", "SELECT bool_and(completed_at IS NOT NULL) FROM daybook.erasures")
	stopApp()
	s.serve("last", orders+1)
	s.shell("daybook check", "DAYBOOK_DATABASE_URL="+s.url("owner"))
}

func TestCopyAndSwapRefusesWhatItWouldLose(t *testing.T) {
	t.Parallel()
	s := newArchiveSite(t, pgserver.Binaries{})
	s.wantFailure("Copy", "choose a full table partition")
	app, _ := s.run("app", 1)
	s.place(app, "kept")
	s.wantFailure("Copy", "choose a full table partition")
	s.fillPartition(app)
	want := s.describePartition("true")

	for _, c := range []struct{ do, undo, failure string }{
		{"CREATE PUBLICATION p FOR ALL TABLES", "DROP PUBLICATION p", "publish daybook.events instead"},
		{"CREATE PUBLICATION p FOR TABLE daybook.events_1", "DROP PUBLICATION p", "publish daybook.events instead"},
		{"CREATE POLICY p ON daybook.events_1 USING (true)", "DROP POLICY p ON daybook.events_1", "a policy of its own"},
		{
			"ALTER TABLE daybook.events_1 ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY",
			"ALTER TABLE daybook.events_1 DISABLE ROW LEVEL SECURITY, NO FORCE ROW LEVEL SECURITY", "row-level security",
		},
	} {
		livetest.Exec(t, s.admin, c.do)
		s.wantFailure("Copy", c.failure)
		livetest.Exec(t, s.admin, c.undo)
	}

	interrupted, _, _ := strings.Cut(codeBlocks(t, "tablespaces.md", "Copy", 1)[0], "INSERT INTO")
	s.shell(runScript, "URL="+s.url("owner"), "SCRIPT="+interrupted)
	s.wantFailure("Swap", "copy_is_complete")
	s.follow("Give up")
	if got := s.describePartition("true"); !slices.Equal(got, want) {
		t.Errorf("the table partition has %q, want %q", got, want)
	}
}

// The manual gives this as its reason for copy and swap.
func TestSetTablespaceStopsCommandsOnNewStreams(t *testing.T) {
	t.Parallel()
	s := newArchiveSite(t, pgserver.Binaries{})
	app := s.newApp("app", 1) // without workers, so only the command can wait
	s.place(app, "old")
	s.skipPositions()
	s.place(app, "recent")

	move := s.begin("ALTER TABLE daybook.events_1 SET TABLESPACE archive")
	sent := make(chan error, 1)
	go func() {
		_, err := app.Send(daybook.WithTenant(t.Context(), "acme"), "new", apptest.Place{Cents: 500})
		sent <- err
	}()
	livetest.Until(t, s.admin, "the command waits", "SELECT EXISTS (SELECT FROM pg_locks WHERE relation = 'daybook.events_1'::regclass AND NOT granted)")
	if len(sent) > 0 {
		t.Error("the command has ended while the table partition was locked")
	}
	livetest.Check(t, move.Commit(t.Context()))
	livetest.Check(t, <-sent)
}

// archiveSite is an installed site with the tablespace archive.
type archiveSite struct{ site }

func newArchiveSite(t *testing.T, bin pgserver.Binaries) archiveSite {
	t.Helper()
	s := newSite(t, pgserver.Options{Binaries: bin, Settings: map[string]string{"allow_in_place_tablespaces": "on", "wal_level": "logical"}})
	livetest.Exec(t, s.admin, "CREATE TABLESPACE archive OWNER owner LOCATION ''")
	s.install()
	return archiveSite{s}
}

// fillPartition ends events_1, and places one order beyond it.
func (s archiveSite) fillPartition(app *daybook.App) {
	s.t.Helper()
	livetest.Check(s.t, apptest.WaitIdle(s.t, app))
	s.skipPositions()
	s.place(app, "recent")
	livetest.Check(s.t, apptest.WaitIdle(s.t, app))
}

const runScript = `psql "$URL" -f - <<< "$SCRIPT"`

// failureOf runs the script under a heading of the page. It returns the output, or "" after a success.
func (s archiveSite) failureOf(heading string) string {
	out, err := s.try(runScript, "URL="+s.url("owner"), "SCRIPT="+codeBlocks(s.t, "tablespaces.md", heading, 1)[0])
	if err != nil {
		return out + err.Error()
	}
	if strings.Contains(out, "ERROR:") {
		return out
	}
	return ""
}

// follow repeats a script while it times out, as the page says.
func (s archiveSite) follow(heading string) {
	s.t.Helper()
	var failure string
	livetest.Eventually(s.t, heading+" gets its locks", func() bool {
		failure = s.failureOf(heading)
		return !strings.Contains(failure, "timeout")
	})
	if failure != "" {
		s.t.Fatalf("%s: %s", heading, failure)
	}
}

func (s archiveSite) wantFailure(heading, want string) {
	s.t.Helper()
	if got := s.failureOf(heading); !strings.Contains(got, want) {
		s.t.Fatalf("%s: got the failure %q, want %q", heading, got, want)
	}
}

// begin leaves a transaction open, with the snapshot and the locks of a statement.
func (s archiveSite) begin(sql string) pgx.Tx {
	s.t.Helper()
	tx, err := s.admin.BeginTx(s.t.Context(), pgx.TxOptions{IsoLevel: pgx.RepeatableRead})
	livetest.Check(s.t, err)
	s.t.Cleanup(func() { _ = tx.Rollback(s.t.Context()) })
	livetest.Exec(s.t, tx, sql)
	return tx
}

// describePartition lists the definition of events_1, and its rows that meet a condition.
func (s archiveSite) describePartition(condition string) []string {
	return livetest.QueryColumn[string](s.t, s.admin, `
WITH c AS (SELECT * FROM pg_class WHERE oid = 'daybook.events_1'::regclass)
SELECT concat_ws(' ', relowner::regrole, relrowsecurity, relreplident, reloptions, pg_get_expr(relpartbound, oid)) COLLATE "C" FROM c
UNION ALL SELECT unnest(coalesce(relacl, acldefault('r', relowner)))::text FROM c
UNION ALL SELECT concat_ws(' ', attname, attnotnull, attstorage, attacl) FROM c JOIN pg_attribute ON attrelid = c.oid
UNION ALL SELECT concat_ws(' ', pg_get_indexdef(indexrelid), indisvalid, pg_partition_root(indexrelid)) FROM c JOIN pg_index ON indrelid = c.oid
UNION ALL SELECT concat_ws(' ', pg_get_triggerdef(g.oid), tgenabled) FROM c JOIN pg_trigger g ON tgrelid = c.oid
UNION ALL SELECT pg_get_constraintdef(k.oid) FROM c JOIN pg_constraint k ON conrelid = c.oid
UNION ALL SELECT nspname::text FROM pg_namespace WHERE nspname = 'daybook_copy'
UNION ALL SELECT e::text FROM daybook.events_1 e WHERE `+condition+` ORDER BY 1`)
}

// published reports whether the publication feed has a message of a kind for a stream.
func (s archiveSite) published(kind, stream string) bool {
	return livetest.QueryValue[bool](s.t, s.admin, `
SELECT EXISTS (SELECT FROM pg_logical_slot_peek_binary_changes('feed', NULL, NULL, 'proto_version', '1', 'publication_names', 'feed')
                WHERE encode(data, 'escape') LIKE $1)`, kind+"%"+stream+"%")
}

func wantHeldByCopy(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, erasure.ErrPending) || !strings.Contains(err.Error(), "events_1 is being copied") {
		t.Fatalf("a deletion between copy and swap: got %v, want it to wait for the swap", err)
	}
}

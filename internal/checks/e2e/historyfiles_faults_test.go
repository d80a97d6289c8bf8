package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

const historyRole = "history"

// runHistoryChild exports to the directory w.Extra. The texts of the events are its crash points.
func runHistoryChild(ctx context.Context, w livetest.Worker) error {
	app := daybook.New(w.Pool, daybook.Config{Logger: slog.New(slog.DiscardHandler)})
	defer app.Close()
	registerThings(app, "thing", eventstore.NewCatalog(eventstore.TypeOf[home]("home")))
	_, err := app.ExportHistory(ctx, w.Extra, 1, eventstore.NewCatalog(watchJotted(livetest.SignalAt(w.At))))
	fmt.Println("result:", err)
	return nil
}

// newFaultSite has the events a and b in two spans. Only exports with the returned catalog decode them.
func newFaultSite(t *testing.T) (*lakeSite, *tableRelease, *eventstore.Catalog) {
	s := newLakeSite(t)
	r := s.program(eventstore.TypeOf[home]("home"))
	r.events = eventstore.NewCatalog(jottedType)
	r.add("note-a", jotted{"a"})
	s.continueAfter(50_000)
	r.add("note-b", jotted{"b"})
	return s, r, eventstore.NewCatalog(watchJotted(func(string) {}))
}

func (s *lakeSite) spawn(at string) *livetest.Process {
	return livetest.Spawn(s.t, livetest.Child{DB: s.pool, Role: historyRole, At: at, Options: "0 0 " + s.dir})
}

func TestHistoryFilesSurviveKill(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s, r, notes := newFaultSite(t)
	s.export(r, 1, 2, notes)
	r.add("note-b", jotted{"c"})
	s.continueAfter(100_000)
	r.add("note-b", jotted{"d"})
	s.spawn("d:1:kill").Wait()
	s.wantPartials(1)
	wantHistory(t, s.dir, "a", "b", "c")

	_, err := r.ExportHistory(t.Context(), s.dir, 1, notes)
	livetest.Check(t, err)
	s.wantPartials(0)
	wantHistory(t, s.dir, "a", "b", "c", "d")
}

func TestHistoryFilesOfSlowRunBringNothingBack(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s, r, notes := newFaultSite(t)
	r.run()
	slow := s.spawn("a:1:stop")
	slow.WaitForLine("at a")
	done := make(chan error, 2)
	go func() { // the deletion ends only after the slow run's transaction
		_, err := r.DeleteStream(t.Context(), eventstore.NewStreamID("note", "a"), "ann", "test")
		done <- err
	}()
	livetest.Until(t, s.pool, "the event is deleted", "SELECT EXISTS (SELECT FROM daybook.deleted_events)")
	go func() {
		_, err := r.ExportHistory(t.Context(), s.dir, 1, notes)
		done <- err
	}()
	livetest.Eventually(t, "the second run waits", func() bool { return strings.Contains(s.log.String(), "waiting for another run") })
	slow.Resume()
	slow.WaitForLine("result: <nil>")
	livetest.Check(t, errors.Join(<-done, <-done))
	wantHistory(t, s.dir, "b")
}

func TestHistoryFilesResumeAndAreRepaired(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s, r, notes := newFaultSite(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	written, err := r.ExportHistory(ctx, s.dir, 1, eventstore.NewCatalog(watchJotted(func(text string) {
		if text == "a" {
			cancel()
		}
	})))
	if written != 1 || !errors.Is(err, context.Canceled) {
		t.Fatalf("got %d files and %v, want 1 and a cancellation", written, err)
	}
	s.export(r, 1, 1, notes)

	path := filepath.Join(s.dir, firstHistoryFile)
	info, err := os.Stat(path)
	livetest.Check(t, err)
	for _, damage := range []func() error{
		func() error { return os.Remove(path) },
		func() error { return os.Truncate(path, 20) },
		func() error { return os.WriteFile(path, make([]byte, info.Size()), 0o600) },
	} {
		livetest.Check(t, damage())
		s.export(r, 1, 1, notes)
		wantHistory(t, s.dir, "a", "b")
	}
}

func TestHistoryFilesFollowLostCommits(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s, r, notes := newFaultSite(t)
	r.add("note-c", jotted{"c"})
	r.add("note-d", jotted{"d"})
	s.export(r, 1, 2, notes)
	simulate := func(sql string) { livetest.Exec(t, s.pool, "SET LOCAL session_replication_role = replica; "+sql) }

	// A failover loses an event before the last one of its file.
	simulate("DELETE FROM daybook.events WHERE stream_id = 'note-b'; UPDATE daybook.store SET timeline_start = 50003")
	s.export(r, 1, 1, notes)
	wantHistory(t, s.dir, "a", "c", "d")

	// After an undetected restore, other events take the same positions.
	simulate("DELETE FROM daybook.events WHERE stream_id = 'note-d'; UPDATE daybook.store SET timeline_start = 0")
	s.continueAfter(50_002)
	r.add("note-e", jotted{"e"}, jotted{"f"})
	s.export(r, 1, 1, notes)
	wantHistory(t, s.dir, "a", "c", "e", "f")

	simulate("DELETE FROM daybook.events WHERE stream_id = 'note-a'")
	s.export(r, 1, 1, notes)
	wantHistory(t, s.dir, "c", "e", "f")

	livetest.Exec(t, s.pool, "ALTER TABLE daybook.events DETACH PARTITION daybook.events_1")
	wantUntouched(t, s.dir, func() {
		_, err := r.ExportHistory(t.Context(), s.dir, 1, notes)
		apptest.WantError(t, err, "ATTACH PARTITION")
	})
}

func TestHistoryFilesNameAnUnsafeLog(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s, r, notes := newFaultSite(t)
	livetest.Exec(t, s.pool, "ALTER TABLE daybook.events DISABLE TRIGGER register")
	r.add("note-c", jotted{"c"})
	_, err := r.ExportHistory(t.Context(), s.dir, 1, notes)
	apptest.WantError(t, err, "committed events are not readable yet", "ENABLE TRIGGER register")
}

func TestHistoryFilesSkipNoOpenAppend(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s, r, notes := newFaultSite(t)
	tx, err := s.pool.Begin(t.Context())
	livetest.Check(t, err)
	defer tx.Rollback(context.Background())
	_, err = r.WithTx(tx).Append(t.Context(), writeJotted(t, "slow", "c"))
	livetest.Check(t, err)
	r.add("note-d", jotted{"d"})
	_, err = r.ExportHistory(t.Context(), s.dir, 1, notes)
	apptest.WantError(t, err, "committed events are not readable yet", fmt.Sprint(tx.Conn().PgConn().PID()))
	livetest.Check(t, tx.Commit(t.Context()))
	s.export(r, 1, 2, notes)
	wantHistory(t, s.dir, "a", "b", "c", "d")
}

package projection

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection/admin"
)

// restoredDuringLoad returns the copy of a database that was dumped while version 2 was loaded without its declared indexes.
// That version also has a unique index.
func restoredDuringLoad(t *testing.T, dumpFlags ...string) indexFixture {
	w := newIndexFixture(t, pgtest.New(t))
	w.exec("CREATE UNIQUE INDEX one_rank ON readmodels.titles_v2 (rank DESC)")
	release := w.holdLoad("titles_v2")
	stop := w.worker.start(w.worker.runner(Config{Lease: 2 * time.Second, Timeout: waitTimeout}, titles(2, 0)))
	w.awaitLoad()
	pool := restore(t, w.pool, dumpFlags...)
	release()
	stop()
	w = w.inCopy(pool)
	if !queryValue[bool](w.fixture, "SELECT indisunique FROM pg_index WHERE indexrelid = 'readmodels.one_rank'::regclass") {
		t.Fatal("the dump lacks the unique index")
	}
	return w
}

// inCopy returns the fixture for a restored database, which lacks the declared indexes of version 2.
func (w indexFixture) inCopy(pool *pgxpool.Pool) indexFixture {
	t := w.t
	cfg := w.worker.pool.Config()
	cfg.ConnConfig.Database = pool.Config().ConnConfig.Database
	role := livetest.Connect(t, cfg)
	w.fixture = openFixture(t, pool)
	w.worker = &fixture{t, role, livetest.Store(t, role, pgstore.Config{})}
	if got := w.indexesOf("titles_v2"); len(got) > 0 {
		t.Fatalf("the dump has the indexes %q", got)
	}
	return w
}

func TestIndexesSurviveADumpDuringTheLoad(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := restoredDuringLoad(t)
	w.worker.start(w.worker.runner(Config{}, titles(2, 0)))
	w.wantSwitch()
}

func TestSwitchWaitsForIndexesThatADumpHasLost(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := restoredDuringLoad(t, "--no-comments")
	w.worker.start(w.worker.runner(Config{}, titles(2, 0)))
	livetest.Eventually(t, "the switch is tried", func() bool {
		b := w.build(2)
		return b.Problem != "" || b.Role == "active"
	})
	if b := w.build(2); b.Role == "active" || !strings.Contains(b.Problem, "titles_v2_") || !strings.Contains(b.Problem, "App.Migrate") {
		t.Fatalf("version 2 is %s, with the problem %q and the indexes %q", b.Role, b.Problem, w.indexesOf("titles_v2"))
	}
	w.install(titles(2, 0))
	w.wantSwitch()
}

func TestDumpWithASnapshotFromBeforeTheIndexes(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newIndexFixture(t, pgtest.New(t))
	release := w.holdLoad("titles_v2")
	w.worker.start(w.worker.runner(Config{Lease: 2 * time.Second, Timeout: waitTimeout}, titles(2, 0)))
	w.awaitLoad()
	exporter := w.begin()
	snapshot := livetest.QueryValue[string](t, exporter, "SELECT pg_export_snapshot()")
	release()
	w.wantSwitch()

	w = w.inCopy(restore(t, w.pool, "--snapshot", snapshot))
	w.worker.start(w.worker.runner(Config{}, titles(2, 0)))
	w.wantSwitch()
}

func (w indexFixture) begin() pgx.Tx {
	tx, err := w.pool.Begin(w.t.Context())
	livetest.Check(w.t, err)
	w.t.Cleanup(func() { _ = tx.Rollback(context.Background()) }) // the test may have ended it
	return tx
}

// startDump starts pg_dump, which stalls once the pipe of its output is full. finish reads the rest, and checks its status.
func (w indexFixture) startDump() (output *bufio.Reader, finish func()) {
	installed, err := pgserver.FindBinaries(w.t.Context())
	livetest.Check(w.t, err)
	cmd := exec.CommandContext(w.t.Context(), filepath.Join(installed[0].Dir, "pg_dump"), pgtest.URL(w.pool))
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	pipe, err := cmd.StdoutPipe()
	livetest.Check(w.t, err)
	livetest.Check(w.t, cmd.Start())
	w.t.Cleanup(func() { _ = cmd.Wait() }) // the context has killed it, or finish has checked it
	output = bufio.NewReader(pipe)
	return output, func() {
		_, err := io.Copy(io.Discard, output)
		if err = errors.Join(err, cmd.Wait()); err != nil {
			w.t.Errorf("pg_dump: %v: %s", err, &stderr)
		}
	}
}

func TestIndexesAreBuiltWhileADumpHoldsItsLocks(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newIndexFixture(t, pgtest.New(t))
	release := w.holdLoad("titles_v2")
	w.worker.start(w.worker.runner(Config{Timeout: waitTimeout}, titles(2, 0)))
	w.awaitLoad()
	output, finish := w.startDump()
	_, err := output.Peek(1) // it writes once it has read the whole schema
	livetest.Check(t, err)
	release()
	livetest.Until(t, w.pool, "the rows", "SELECT EXISTS (SELECT FROM readmodels.titles_v2)")
	w.wantIndexes("titles_v2")
	if !queryValue[bool](w.fixture, `SELECT EXISTS (SELECT FROM pg_locks JOIN pg_stat_activity USING (pid)
		WHERE application_name = 'pg_dump' AND datname = current_database() AND relation = 'readmodels.titles_v2'::regclass)`) {
		t.Error("the dump no longer holds the table")
	}
	finish()
	w.wantSwitch()
}

// The dump has its snapshot, but has not locked the table yet.
func TestRunningDumpKeepsTheIndexesInPlace(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	livetest.Exec(t, pool, "CREATE TABLE earlier ()")
	w := newIndexFixture(t, pool)
	release := w.holdLoad("titles_v2")
	holder := w.begin()
	livetest.Exec(t, holder, "LOCK TABLE earlier")
	_, finish := w.startDump()
	livetest.Until(t, pool, "the dump", "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE $1 = ANY (pg_blocking_pids(pid)))", holder.Conn().PgConn().PID())
	var log livetest.LogBuffer
	w.worker.start(w.worker.runner(Config{Timeout: waitTimeout, Logger: log.Logger()}, titles(2, 0)))
	w.awaitLoad()
	w.wantIndexes("titles_v2")
	if !strings.Contains(log.String(), "pg_dump is running") {
		t.Errorf("the log does not report it:\n%s", &log)
	}
	livetest.Check(t, holder.Rollback(t.Context()))
	finish()
	release()
	w.wantSwitch()
}

func TestSwitchReplacesTheSequencesOfSchema69(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newIndexFixture(t, pgtest.New(t))
	w.exec(queryValue[string](w.fixture, `
		SELECT string_agg(format('DROP INDEX %1$s; CREATE SEQUENCE %1$s OWNED BY readmodels.titles_v2.key; COMMENT ON SEQUENCE %1$s IS %2$L',
		                         indexrelid::regclass, 'daybook' || substring(pg_get_indexdef(indexrelid) FROM ' USING .*')), ';')
		  FROM pg_index WHERE indrelid = 'readmodels.titles_v2'::regclass AND NOT indisunique`))
	w.worker.start(w.worker.runner(Config{}, titles(2, 0)))
	w.wantSwitch()
}

func TestStandInOfAnotherRoleDefinesNoIndex(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newIndexFixture(t, pgtest.New(t))
	w.exec("GRANT CREATE ON SCHEMA readmodels TO PUBLIC")
	w.worker.exec(`CREATE TYPE readmodels.foreign_made AS (titles_v2 regclass);
		COMMENT ON TYPE readmodels.foreign_made IS 'daybook USING btree (rank DESC)';
		SELECT readmodels."titles_v2$ddl"('reindex', 0)`)
	if got := w.indexesOf("titles_v2"); !slices.Equal(got, w.indexes) {
		t.Errorf("got the indexes %q, want %q", got, w.indexes)
	}
}

func TestDiscardedShadowLeavesNoStandIns(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newIndexFixture(t, pgtest.New(t))
	stop := w.worker.start(w.worker.runner(Config{}, titles(2, 0)))
	w.wantSwitch()
	stop()
	ops := admin.New(w.pool, "")
	livetest.Check(t, ops.Rebuild(t.Context(), "titles"))
	livetest.Check(t, w.build(-2).DeferIndexes(t.Context(), w.worker.pool))
	if got := w.indexesOf("titles_v2$next"); len(got) > 0 {
		t.Fatalf("the shadow still has the indexes %q", got)
	}
	livetest.Check(t, ops.Cancel(t.Context(), "titles"))
	w.wantNoStandIns()
}

func TestIndexesSurviveOperationsOnAnInterruptedBuild(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, operate := range map[string]func(context.Context, indexFixture, *admin.Projections) error{
		"cancel and switch": func(ctx context.Context, w indexFixture, ops *admin.Projections) error {
			livetest.Check(w.t, ops.Cancel(ctx, "titles"))
			return ops.Switch(ctx, "titles", 2)
		},
		"drop and install": func(ctx context.Context, w indexFixture, ops *admin.Projections) error {
			livetest.Check(w.t, ops.Cancel(ctx, "titles"))
			livetest.Check(w.t, ops.Drop(ctx, "titles", 2))
			w.wantNoStandIns()
			return Install(ctx, w.pool, titles(2, 0))
		},
		"drop without the stand-ins, as earlier releases do": func(ctx context.Context, w indexFixture, ops *admin.Projections) error {
			livetest.Check(w.t, ops.Cancel(ctx, "titles"))
			w.exec("DROP TABLE readmodels.titles_v2")
			livetest.Check(w.t, ops.Drop(ctx, "titles", 2))
			w.install(titles(2, 0))
			w.wantIndexes("titles_v2")
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newIndexFixture(t, pgtest.New(t))
			livetest.Check(t, w.build(2).DeferIndexes(t.Context(), w.worker.pool))
			if got := w.indexesOf("titles_v2"); len(got) > 0 {
				t.Fatalf("the table still has the indexes %q", got)
			}
			livetest.Check(t, operate(t.Context(), w, admin.New(w.pool, "")))
			w.worker.start(w.worker.runner(Config{}, titles(2, 0)))
			w.wantSwitch()
		})
	}
}

// A development database replaces a view in one transaction, without a worker.
func TestReplacedViewHasItsRowsAndIndexes(t *testing.T) {
	t.Parallel()
	w := newIndexFixture(t, pgtest.New(t))
	livetest.Check(t, w.build(2).DeferIndexes(t.Context(), w.worker.pool))
	defined, err := define([]Definition{titles(2, 0)})
	livetest.Check(t, err)
	if kept, err := defined[0].replace(t.Context(), w.pool, loadedRows); kept != "" || err != nil {
		t.Fatalf("the view was kept (%q), or failed: %v", kept, err)
	}
	if n := queryValue[int](w.fixture, "SELECT count(*) FROM readmodels.titles_v2"); n != loadedRows {
		t.Errorf("the view has %d rows, want %d", n, loadedRows)
	}
	w.install(titles(2, 0)) // as the start does next
	w.wantIndexes("titles_v2")
}

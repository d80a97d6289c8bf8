package projection

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

func inlineTally(version int) View[string, count] {
	v := counts("tally")
	v.Version, v.Inline = version, true
	return v
}

// failingTally cannot fold the amount 13.
func failingTally(version int) View[string, count] {
	v := inlineTally(version)
	v.Folds[0] = On(ByStream, func(c count, e Event[added]) count {
		if e.Payload.N == 13 {
			panic("unlucky")
		}
		return c.added(e)
	})
	return v
}

// appendDuring runs two writers per process, which append to shared streams before, during and after f.
func appendDuring(t *testing.T, f func(), processes ...*fixture) {
	t.Helper()
	var writers, started sync.WaitGroup
	var done atomic.Bool
	for n, w := range slices.Repeat(processes, 2) {
		started.Add(1)
		writers.Go(func() {
			for i, after := 0, 0; i < 5000 && after < 8; i++ {
				write := eventstore.To(stream(fmt.Sprint("s", (n+i)%5)), eventstore.AnyVersion, encode(t, added{3}, removed{1})...)
				if _, err := w.store.Append(t.Context(), write); err != nil {
					t.Error(err)
					after = 8
				}
				if i == 0 {
					started.Done()
				}
				if done.Load() {
					after++
				}
			}
		})
	}
	defer writers.Wait()
	defer done.Store(true)
	started.Wait()
	f()
}

// wantTally compares the rows that SQL readers see with a fold of each stream.
func (w *fixture) wantTally(active int) {
	w.t.Helper()
	if got := queryValue[int](w, "SELECT version FROM daybook.projection_versions WHERE role = 'active'"); got != active {
		w.t.Fatalf("version %d is active, want %d", got, active)
	}
	want := map[string]count{}
	for _, id := range livetest.QueryColumn[string](w.t, w.pool, "SELECT DISTINCT substr(stream_id, 6) FROM daybook.events") {
		for e, err := range w.store.ReadStream(w.t.Context(), stream(id), eventstore.Range{}) {
			livetest.Check(w.t, err)
			payload, err := testEvents.Decode(e)
			livetest.Check(w.t, err)
			switch p := payload.(type) {
			case added:
				want[id] = want[id].apply(p.N, int64(e.Version))
			case removed:
				want[id] = want[id].apply(-p.N, int64(e.Version))
			}
		}
	}
	if diff := cmp.Diff(want, queryValue[map[string]count](w, "SELECT jsonb_object_agg(key, t) FROM readmodels.tally t")); diff != "" {
		w.t.Errorf("version %d (-log +view):\n%s", active, diff)
	}
}

func (w *fixture) untilTallyActive(version int) {
	w.t.Helper()
	livetest.Until(w.t, w.pool, "the switch", "SELECT role = 'active' FROM daybook.projection_versions WHERE version = $1", version)
}

func (w *fixture) startInlineRunner(v Definition) (stop func()) {
	return w.start(w.runner(Config{Logger: slog.New(slog.NewTextHandler(w.t.Output(), nil))}, v))
}

func (w *fixture) appendCopies(id string, n int) {
	for events := range slices.Chunk(slices.Repeat([]any{added{1}}, n), 500) {
		w.append(id, events...)
	}
}

func TestInlineInstallOnExistingEvents(t *testing.T) {
	t.Parallel()
	w, v := newFixture(t), inlineTally(1)
	w.appendCopies("s0", historyBatch+1)
	appendDuring(t, func() {
		var replicas sync.WaitGroup
		for range 2 {
			replicas.Go(func() {
				if err := Install(t.Context(), w.pool, v); err != nil {
					t.Error(err)
				}
			})
		}
		replicas.Wait()
	}, w)
	appendDuring(t, func() {}, w, w.withInline(v))
	w.install(v)
	w.wantTally(1)
}

func TestInlineInstallWaitsForOpenAppend(t *testing.T) {
	t.Parallel()
	w, installed := newFixture(t), make(chan error, 1)
	livetest.Check(t, pgx.BeginFunc(t.Context(), w.pool, func(tx pgx.Tx) error {
		_, err := livetest.InTx(w.store, tx).Append(t.Context(), eventstore.To(stream("open"), eventstore.NoStream, encode(t, added{1})...))
		w.append("s0", added{1})
		go func() { installed <- Install(t.Context(), w.pool, inlineTally(1)) }()
		livetest.Until(t, tx, "Install waits", "SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid)))")
		_, readErr := inlineTally(1).Get(t.Context(), w.pool, "s0")
		mustBe[*RebuildingError](t, readErr)
		return err
	}))
	livetest.Check(t, <-installed)
	w.wantTally(1)
}

func TestInlineThrottledBuildIsCancelled(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w, installed := newInlineFixture(t, inlineTally(1)), make(chan error, 1)
	w.appendCopies("s0", 500)
	w.append("s0", added{13})
	if Install(t.Context(), w.pool, failingTally(2)) == nil {
		t.Fatal("the failing version was built")
	}
	livetest.Check(t, versions.Throttle(t.Context(), w.pool, "daybook", "tally", 1))
	go func() { installed <- Install(t.Context(), w.pool, inlineTally(2)) }()
	livetest.Until(t, w.pool, "the first batch", "SELECT backfilled > 0 FROM daybook.projection_versions WHERE version = 2")
	livetest.Check(t, versions.Cancel(t.Context(), w.pool, "daybook", "tally"))
	livetest.Check(t, <-installed)
	w.wantTally(1)
}

func TestInlineVersionsSideBySide(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v1, v2 := inlineTally(1), inlineTally(2)
	old := newInlineFixture(t, v1)
	next := old.withInline(v2)
	appendDuring(t, func() { next.install(v2) }, old)
	appendDuring(t, func() { old.install(v1) }, old, next, old.withInline(v2, v1))
	next.install(v2)
	next.wantTally(2)

	appendDuring(t, func() {
		livetest.Check(t, versions.Rollback(t.Context(), old.pool, "daybook", "tally"))
		old.install(v1)
	}, old, next)
	old.install(v1)
	old.wantTally(1)

	old.exec("UPDATE daybook.projection_versions SET seen_until = '-infinity'")
	livetest.Check(t, versions.Drop(t.Context(), old.pool, registry.Ref(v2.ConsumerRef())))
	next.append("s0", added{1})
	old.append("s0", added{1})
	old.wantTally(1)
}

// All streams share one row, so only the queue and the row lock serialize these appends.
func TestInlineQueueWithSharedRow(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := View[string, int64]{Name: "total", Version: 1, Events: testEvents, Inline: true, Folds: []Fold[string, int64]{
		On(func(Event[added]) string { return "all" }, func(n int64, _ Event[added]) int64 { return n + 1 }),
	}}
	w, tally := newFixture(t), inlineTally(1)
	w.append("s0", added{1})
	w.install(v, tally)
	appendDuring(t, func() { w.install(v, tally) }, w, w.withInline(v, tally), w.withInline(tally, v))
	w.install(v, tally)
	w.wantTally(1)
	if got, want := rowsOf(w, v)["all"], queryValue[int64](w, "SELECT count(*) FROM daybook.events WHERE type = 'test.added'"); got != want {
		t.Errorf("%d events were folded, want %d", got, want)
	}
}

func TestAdoptedInlineViewIsReplacedAndGuarded(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v1, v2 := inlineTally(1), inlineTally(2)
	w := newFixture(t, v1)
	w.exec("DELETE FROM daybook.projection_versions")
	old, next := w.withInline(v1), w.withInline(v2)
	old.append("s0", added{1})
	if got := queryValue[int64](w, "SELECT sum FROM readmodels.tally_v1"); got != 1 {
		t.Errorf("the sum before adoption is %d, want 1", got)
	}
	appendDuring(t, func() { w.install(v2) }, old)
	appendDuring(t, func() {}, old, next)
	w.install(v2)
	w.wantTally(2)

	livetest.Check(t, versions.Rollback(t.Context(), w.pool, "daybook", "tally"))
	w.install(v1)
	w.wantTally(1)
}

func TestInlineManualSwitch(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v1, v2 := inlineTally(1), inlineTally(2)
	v2.ManualSwitch = true
	w := newInlineFixture(t, v1)
	w.append("s0", added{1})
	w.exec("DELETE FROM daybook.projection_versions")
	if err := Install(t.Context(), w.pool, v2); err == nil || !strings.Contains(err.Error(), "keep passing its definition") {
		t.Errorf("Install without the active version: got %v, want advice to keep its definition", err)
	}
	w.install(v1, v2)
	appendDuring(t, func() {}, w, w.withInline(v1, v2))
	w.wantTally(1)
	livetest.Check(t, versions.Request(t.Context(), w.pool, registry.Ref(v2.ConsumerRef())))
	w.install(v1, v2)
	w.wantTally(2)
}

func TestInlineAddedFold(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	before, after := inlineTally(1), inlineTally(1)
	before.Folds = before.Folds[:1]
	old := newInlineFixture(t, before)
	old.append("s0", added{1})
	old.install(after)
	appendDuring(t, func() { old.install(before) }, old, old.withInline(after))
	old.install(after)
	old.wantTally(1)

	old.append("s0", other{})
	after.Folds = append(after.Folds, On(ByStream, func(c count, _ Event[other]) count { return c }))
	mustBe[*ShapeError](t, Install(t.Context(), old.pool, after))
}

func TestInlineAppendsDrainLongQueue(t *testing.T) {
	t.Parallel()
	cfg := newFixture(t).pool.Config()
	cfg.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeSimpleProtocol // as behind some poolers
	w, v := openFixture(t, livetest.Connect(t, cfg)), inlineTally(1)
	w.append("s0", added{1})
	w.install(v)
	w.appendCopies("s0", 2*queueBatch+10)
	next := w.withInline(v)
	for range 3 {
		next.append("s0", added{1})
	}
	w.wantTally(1)
}

func TestInlineFailedBuildResumes(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newInlineFixture(t, inlineTally(1))
	w.appendCopies("s0", historyBatch)
	w.append("s1", added{13})
	if err := Install(t.Context(), w.pool, failingTally(2)); err == nil || !strings.Contains(err.Error(), `stream "test-s1" version 1`) {
		t.Fatalf("Install returned %v, want an error that names the failed event", err)
	}
	w.withInline(failingTally(2)).append("s1", added{1})
	w.append("s1", added{1})
	w.wantTally(1)
	w.install(inlineTally(2))
	w.wantTally(2)
}

func TestInlineQueuedFailureDoesNotRejectAppends(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newInlineFixture(t, inlineTally(1))
	w.install(failingTally(2))
	w.append("s0", added{13})
	w.withInline(failingTally(2)).append("s0", added{1})
	const problem = "SELECT problem FROM daybook.projection_versions WHERE version = 2"
	if got := queryValue[string](w, problem); !strings.Contains(got, `stream "test-s0" version 1`) {
		t.Errorf("got problem %q, want the failed event", got)
	}
	w.install(failingTally(2))
	w.withInline(inlineTally(2)).append("s0", added{1})
	w.wantTally(2)
	if got := queryValue[string](w, problem); got != "" {
		t.Errorf("got problem %q, want none", got)
	}
}

func TestInlineDroppedTableIsRebuilt(t *testing.T) {
	t.Parallel()
	v := inlineTally(1)
	w := newInlineFixture(t, v)
	for range 2 {
		w.append("s0", added{1})
		w.exec("DROP TABLE readmodels.tally_v1 CASCADE")
		w.install(v)
		w.wantTally(1)
	}
}

func TestInlineAbandonedQueueIsBounded(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newInlineFixture(t, inlineTally(1))
	w.append("s0", added{1})
	w.install(inlineTally(2))
	w.exec("UPDATE daybook.projection_versions SET seen_until = now() WHERE version = 1")
	w.exec("INSERT INTO daybook.projection_pending SELECT 'tally', 1, -n FROM generate_series(1, 100000) n")
	w.exec("SELECT setval('daybook.log_position', 10006)")
	w.withInline(inlineTally(2)).append("s0", added{1})
	w.append("s0", added{1})
	if n := queryValue[int](w, "SELECT count(*) FROM daybook.projection_pending WHERE version = 1"); n != 100_001 {
		t.Errorf("got %d queued positions, want 100001", n)
	}
	livetest.Check(t, versions.Rollback(t.Context(), w.pool, "daybook", "tally"))
	w.install(inlineTally(1))
	w.wantTally(1)
}

func TestInlineRebuildOfSameVersion(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, lacksView := range []bool{false, true} {
		t.Run(fmt.Sprint("lacksView=", lacksView), func(t *testing.T) {
			t.Parallel()
			w, v := newFixture(t), inlineTally(1)
			old, next := w.withInline(v), w.withInline(v)
			if lacksView {
				old = w
				old.append("s0", added{1})
			}
			w.install(v)
			next.append("s0", added{1})
			w.exec("UPDATE readmodels.tally_v1 SET sum = -1; INSERT INTO readmodels.tally_v1 VALUES ('extra', 1, 1, 1)")
			limited := livetest.RuntimeRole(t, w.pool, "daybook",
				"GRANT USAGE ON SCHEMA readmodels", "GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA readmodels")
			appendDuring(t, func() {
				livetest.Check(t, versions.Rebuild(t.Context(), limited, "daybook", "tally"))
				openFixture(t, limited).startInlineRunner(v)
				livetest.Until(t, w.pool, "the merge", "SELECT count(*) = 1 OR max(problem) <> '' FROM daybook.projection_versions")
				if problem := queryValue[string](w, "SELECT max(problem) FROM daybook.projection_versions"); problem != "" {
					t.Fatal(problem)
				}
			}, old, next)
			w.wait(old.append("s0", added{1}), v)
			w.wantTally(1)
		})
	}
}

func TestInlineToAsynchronousAndBack(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v1, v2, v3 := inlineTally(1), inlineTally(2), inlineTally(3)
	v2.Inline = false
	w := newFixture(t, v1)
	first := w.withInline(v1)
	w.install(v2)
	w.append("s0", added{1})
	first.append("s0", added{1})
	w.wantTally(1)
	appendDuring(t, func() {
		w.start(w.runner(Config{}, v2))
		w.untilTallyActive(2)
	}, first, w)
	w.wait(w.append("s0", added{1}), v2)
	w.wantTally(2)

	appendDuring(t, func() { w.install(v3) }, w)
	appendDuring(t, func() {}, w, w.withInline(v3))
	token := w.append("s0", added{1})
	w.startInlineRunner(v3)
	w.wait(token, v3)
	w.wantTally(3)
}

func TestInlineRedeployingSwitchesBack(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v1, v2 := inlineTally(1), inlineTally(2)
	w := newInlineFixture(t, v1)
	w.install(v2)
	appendDuring(t, func() {}, w.withInline(v2))
	w.exec("UPDATE daybook.projection_versions SET seen_until = '-infinity'")
	w.start(w.runner(Config{Lease: time.Second}, v1))
	w.untilTallyActive(1)
	w.wantTally(1)
}

// withInline returns a fixture whose store runs the projections as that of an App does.
func (w *fixture) withInline(projections ...Definition) *fixture {
	return &fixture{w.t, w.pool, livetest.Store(w.t, w.pool, pgstore.Config{Inline: ForStore(projections...)})}
}

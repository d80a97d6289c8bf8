package dispatch

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// fillSQL inserts operations that finished an hour ago. Every tenth operation is still running instead.
const fillSQL = `
INSERT INTO daybook.operations (id, type, state, finished_at)
SELECT gen_random_uuid(), 't', CASE WHEN i % 10 = 0 THEN 'running' ELSE 'done' END, CASE WHEN i % 10 = 0 THEN NULL ELSE clock_timestamp() - interval '1 hour' END
  FROM generate_series(1, $1::int) i`

// Old operations are removed while commands run. Unfinished and recent operations stay.
func TestCleanRemovesOldOperations(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	n := testscale.N(100_000)
	f.exec(fillSQL, n)
	f.exec("ANALYZE daybook.operations")
	cfg := Config{KeepOperations: 30 * time.Minute, CleanEvery: 10 * time.Millisecond}
	f.run(cfg)
	f.run(cfg)
	fresh := f.send(add{"a", 1})
	f.awaitState(fresh, bus.OperationDone)
	livetest.Eventually(t, "the old operations are removed", func() bool {
		return queryValue[int](f, "SELECT count(*) FROM daybook.operations WHERE finished_at < clock_timestamp() - interval '30 minutes'") == 0
	})
	if got, want := queryValue[int](f, "SELECT count(*) FROM daybook.operations"), n/10+1; got != want {
		t.Errorf("%d operations are left, want %d", got, want)
	}
	f.awaitState(fresh, bus.OperationDone)
}

// Cleaning uses the index, so its cost does not depend on the number of operations.
func TestCleaningReadsByIndex(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	f.exec(fillSQL, 20_000)
	f.exec("ANALYZE daybook.operations")
	plan := livetest.QueryColumn[string](t, f.pool, "EXPLAIN "+pgsql.Expand(cleanSQL, "daybook"), time.Minute, (*time.Time)(nil), cleanBatch, time.Now())
	indexed := false
	for _, line := range plan {
		if strings.Contains(line, "Seq Scan") {
			t.Errorf("the plan scans the table: %s", line)
		}
		indexed = indexed || strings.Contains(line, "operations_finished")
	}
	if !indexed {
		t.Errorf("the plan does not use the index: %q", plan)
	}
}

func TestCleanUsesConfiguredClock(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	var ahead atomic.Int64
	f.run(Config{CleanEvery: 10 * time.Millisecond, Clock: func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }})
	f.awaitState(f.send(add{"a", 1}), bus.OperationDone)
	f.awaitState(f.send(add{"a", 2}), bus.OperationDone)
	if n := queryValue[int](f, "SELECT count(*) FROM daybook.operations"); n != 2 {
		t.Errorf("%d operations are left, want 2", n)
	}
	ahead.Store(int64(25 * time.Hour))
	livetest.Eventually(t, "the operations are removed", func() bool { return queryValue[int](f, "SELECT count(*) FROM daybook.operations") == 0 })
}

func TestCleanRemovesFinishedCommandsWithoutRelay(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.run(Config{CleanEvery: 10 * time.Millisecond})
	for n := range 50 {
		f.send(add{"a", int64(n + 1)})
	}
	// The last row of the outbox stays, because it marks the end of the log.
	livetest.Eventually(t, "the outbox is empty", func() bool { return queryValue[int](f, "SELECT count(*) FROM daybook.outbox") <= 1 })
	f.awaitDone(50) // those that had to wait leave the outbox before they run
	f.wantNumbers("a", 50)
	f.awaitState(f.send(add{"a", 51}), bus.OperationDone)
}

// The privileges granted to the runtime role are enough to enqueue, execute, reply and clean.
func TestRuntimeRoleHasEnoughPrivileges(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	owner := newFixture(t)
	pool := livetest.RuntimeRole(t, owner.pool, "")
	f, err := openFixture(t.Context(), pool)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.store.Close)
	f.t = t
	f.run(Config{CleanEvery: 10 * time.Millisecond, KeepOperations: 2 * time.Second})
	id := f.send(add{"a", 1}, bus.ReplyTo("replies"))
	f.awaitState(id, bus.OperationDone)
	if n := len(f.replies("replies")); n != 1 {
		t.Errorf("got %d replies, want 1", n)
	}
	livetest.Eventually(t, "the operation is removed", func() bool {
		return queryValue[int](f, "SELECT count(*) FROM daybook.operations") == 0
	})
}

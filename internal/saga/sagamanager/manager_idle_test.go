package sagamanager

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/runtime"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// insertIdle inserts n waiting instances, each with a command, two history entries and a timer that is due in a day.
func (w *scriptFixture) insertIdle(n int) {
	w.t.Helper()
	w.exec(`INSERT INTO daybook.sagas (saga, key, run, version, kind, state, progress, content_type, data, started_by, entries, began, position)
SELECT 'script', 'idle-' || i, 1, 1, 'flow', 'running', '{}', 'application/json', '{"Log":["opened"]}', gen_random_uuid(), 2, 1, 1 FROM generate_series(1, $1) i`, n)
	w.exec(`INSERT INTO daybook.saga_commands (command, saga, key, run, step, direction, intent, type, content_type, data)
SELECT gen_random_uuid(), 'script', 'idle-' || i, 1, 'one', 'do', 1, 'script.do', 'application/json', '"one"' FROM generate_series(1, $1) i`, n)
	w.exec(`INSERT INTO daybook.saga_history (saga, key, run, entry, kind, event)
SELECT 'script', 'idle-' || i, 1, e, 'sent', gen_random_uuid() FROM generate_series(1, $1) i, generate_series(1, 2) e`, n)
	w.exec(`INSERT INTO daybook.timers (queue, name, due_at, visible_at)
SELECT 'saga:script', length('idle-' || i) || ':idle-' || i || ':1:late', clock_timestamp() + interval '1 day', clock_timestamp() + interval '1 day' FROM generate_series(1, $1) i`, n)
}

// timerQueryCounter counts a pool's statements on the timers table.
type timerQueryCounter struct {
	statementTracer
	timers atomic.Int64
}

func (a *timerQueryCounter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	a.count(data.SQL)
	return ctx
}

func (a *timerQueryCounter) TraceBatchStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	for _, q := range data.Batch.QueuedQueries {
		a.count(q.SQL)
	}
	return ctx
}

func (a *timerQueryCounter) count(sql string) {
	if strings.Contains(sql, ".timers") {
		a.timers.Add(1)
	}
}

// measureReads calls run with a dedicated pool. It returns the saga tables that the pool scanned sequentially, the
// number of live timers that it fetched by index, and the number of its statements on timers. A session reports its
// statistics when it ends.
func (w *scriptFixture) measureReads(name string, run func(*pgxpool.Pool)) (scans string, fetched, statements int) {
	w.t.Helper()
	victim := w.namedPool(name)
	cfg := victim.Config()
	victim.Close()
	a := &timerQueryCounter{}
	cfg.ConnConfig.Tracer = a
	pool, err := pgxpool.NewWithConfig(w.t.Context(), cfg)
	if err != nil {
		w.t.Fatal(err)
	}
	w.exec("SELECT pg_stat_force_next_flush()")
	w.exec("SELECT pg_stat_reset()")
	run(pool)
	pool.Close()
	w.awaitValue("the pool's open sessions", "0", "SELECT count(*)::text FROM pg_stat_activity WHERE application_name = $1 AND datname = current_database()", name)
	scans = w.queryText(`SELECT coalesce(string_agg(relname || ' ' || seq_scan, ', '), '') FROM pg_stat_user_tables
WHERE schemaname = 'daybook' AND (relname LIKE 'saga%' OR relname = 'timers') AND seq_scan > 0`)
	return scans, w.queryInt("SELECT idx_tup_fetch FROM pg_stat_user_tables WHERE relname = 'timers'"), int(a.timers.Load())
}

// With very many idle instances, every query uses an index, even if the statistics date from when the tables were
// empty. A poll for due timers reads little more than those timers.
func TestMillionIdleSagas(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1), testReactor{})
	w.exec("ANALYZE daybook.sagas, daybook.saga_commands, daybook.saga_history, daybook.timers, daybook.saga_inputs, daybook.saga_plans, daybook.saga_plan_items")
	w.exec("ALTER TABLE daybook.sagas SET (autovacuum_enabled = false)")
	w.exec("ALTER TABLE daybook.timers SET (autovacuum_enabled = false)")
	n := 20_000
	if testscale.Factor() >= 1 {
		n = 1_000_000
	}
	w.insertIdle(n)
	// The test's own queries must not add sequential scans.
	testConfig, err := pgxpool.ParseConfig(pgtest.URL(w.pool))
	if err != nil {
		t.Fatal(err)
	}
	testConfig.ConnConfig.RuntimeParams["enable_seqscan"] = "off"
	if w.pool, err = pgxpool.NewWithConfig(t.Context(), testConfig); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.pool.Close)
	// An open transaction in any database of the server retains the index entries of deleted timers. Parallel tests
	// sometimes have one, so this test always does, to be deterministic.
	open, err := w.pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer open.Rollback(context.Background())
	if _, err := open.Exec(t.Context(), "SELECT pg_current_xact_id()"); err != nil {
		t.Fatal(err)
	}
	const due = 10
	for _, statistics := range []string{"empty", "filled"} {
		if statistics == "filled" {
			w.exec("ANALYZE daybook.sagas, daybook.saga_commands, daybook.saga_history, daybook.timers")
		}
		cfg := fastConfig()
		scans, fetched, statements := w.measureReads("idle "+statistics, func(pool *pgxpool.Pool) {
			m, err := newTestManager(pool, w.store.Log(), w.sender, cfg, script(1), testReactor{})
			if err != nil {
				t.Fatal(err)
			}
			stop := w.start(m)
			w.exercise(m, "x"+statistics, fmt.Sprint("idle-", len(statistics)), due)
			stop()
		})
		if scans != "" {
			t.Errorf("with statistics of %s tables, got sequential scans: %s", statistics, scans)
		}
		// A poll reads the due timers and at most one more. TestRemovedTimersCostNothing covers deleted timers.
		t.Logf("%d timers were read in %d statements", fetched, statements)
		if fetched < due || fetched > statements*(due+1) {
			t.Errorf("%d timers were read in %d statements, with %d timers due", fetched, statements, due)
		}
	}
}

// exercise makes a manager handle events, replies, timers, buffered inputs and operator plans.
func (w *scriptFixture) exercise(m *Manager, x, idle string, due int) {
	w.t.Helper()
	w.open(x, "send one", "timer soon 1ms")
	w.awaitInputs(x, 1, "opened; timer soon")
	one := commandID("script", x, 1, "one", 1)
	w.sender.reply(one, flow.ReplyDone)
	w.answer(one, "script again one", "close one")
	w.poke(x)
	livetest.Eventually(w.t, "all inputs are applied", func() bool { return strings.Count(w.inputs(x, 1), ";") == 5 }, func() string { return w.inputs(x, 1) })
	w.awaitPlan(w.plan("pause", "", "", x))
	w.poke(x, "cancel nothing")
	w.awaitValue("the buffered inputs", "1", "SELECT held::text FROM daybook.sagas WHERE saga = 'script' AND key = $1", x)
	w.awaitPlan(w.plan("resume", "", "", x))
	w.awaitValue("the buffered inputs", "0", "SELECT held::text FROM daybook.sagas WHERE saga = 'script' AND key = $1", x)
	w.awaitPlan(w.plan(flow.ActionRetry, "send two", "", x))
	w.exec(`UPDATE daybook.timers SET due_at = clock_timestamp(), visible_at = clock_timestamp()
WHERE queue = 'saga:script' AND name IN (SELECT length($1::text || i) || ':' || $1 || i || ':1:late' FROM generate_series(10, 9 + $2::int) i)`, idle, due)
	livetest.Eventually(w.t, "the timers have fired", func() bool { return m.Totals(runtime.TimersFired)[0] == int64(due+2) })
	w.poke(x, "complete")
	w.awaitValue("the final state", "completed", "SELECT state FROM daybook.sagas WHERE saga = 'script' AND key = $1", x)
	m.Wake()
}

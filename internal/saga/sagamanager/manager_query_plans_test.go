package sagamanager

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// statementTracer records a pool's statements on the saga tables, with their latest arguments.
type statementTracer struct {
	mu      sync.Mutex
	seen    map[string][]any
	ordered sync.Map // statements that follow store.OrderedPlans or store.PollPlans
}

func (tr *statementTracer) record(sql string, args []any) {
	if !strings.Contains(sql, ".saga") && !strings.Contains(sql, ".timers") {
		return
	}
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.seen[sql] = args
}

func (tr *statementTracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	tr.record(data.SQL, data.Args)
	return ctx
}
func (*statementTracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}
func (tr *statementTracer) TraceBatchStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	for n, q := range data.Batch.QueuedQueries {
		if n > 0 && slices.Contains([]string{store.OrderedPlans, store.PollPlans}, data.Batch.QueuedQueries[n-1].SQL) {
			tr.ordered.Store(q.SQL, true)
		}
		tr.record(q.SQL, q.Arguments)
	}
	return ctx
}
func (*statementTracer) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {}
func (*statementTracer) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData)     {}

// scanPattern matches scans of the saga tables. The named indexes may be read for a whole saga, because they are small
// or the query has a limit.
var scanPattern = regexp.MustCompile(`(?:Seq Scan on (?:saga|timers)|Index(?: Only)? Scan(?: Backward)? using (saga_names_pkey|sagas_held|sagas_stuck|sagas_ended|saga_commands_alone|saga_plans_running|timers_visible)?.* on (?:saga|timers))`)

// Every statement finds its rows by an index condition, even with a cached plan from when the tables were empty.
func TestStatementsUseIndexes(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	machine := &failingStart{scripted: script(1)}
	w := newScriptFixture(t, machine, testReactor{})
	w.exec("ANALYZE daybook.sagas, daybook.saga_commands, daybook.saga_history, daybook.timers, daybook.saga_inputs, daybook.saga_plans, daybook.saga_plan_items")
	w.insertIdle(500)
	cfg, err := pgxpool.ParseConfig(pgtest.URL(w.pool))
	if err != nil {
		t.Fatal(err)
	}
	tr := &statementTracer{seen: map[string][]any{}}
	cfg.ConnConfig.Tracer = tr
	pool := livetest.Connect(t, cfg)
	m, err := newTestManager(pool, w.store.Log(), w.sender, fastConfig(), machine, testReactor{})
	if err != nil {
		t.Fatal(err)
	}
	stop := w.start(m)
	w.exercise(m, "x", "idle-1", 5)
	w.open("y", "script fail")
	w.awaitValue("the stuck reason", "dead_letter", "SELECT stuck FROM daybook.sagas WHERE key = 'y'")
	stop()
	m, err = newTestManager(pool, w.store.Log(), w.sender, retryForever(), machine, testReactor{})
	livetest.Check(t, err)
	machine.failing.Store(true)
	stop = w.start(m)
	w.open("late")
	w.poke("late", "complete")
	w.open("late")
	w.poke("late")
	w.awaitCheckpoint()
	machine.failing.Store(false)
	w.awaitInputs("late", 2, "opened; poked")
	stop()
	for sql := range tr.seen {
		settings := []string{store.IndexPlans}
		if _, ok := tr.ordered.Load(sql); ok {
			settings = append(settings, store.OrderedPlans)
		}
		plan := w.explain(sql, settings...)
		lines := strings.Split(plan, "\n")
		for n, line := range lines {
			cond := ""
			if n+1 < len(lines) && strings.Contains(lines[n+1], "Index Cond") {
				cond = lines[n+1]
			}
			switch found := scanPattern.FindStringSubmatch(line); {
			case found == nil:
			case strings.Contains(line, "Seq Scan on"):
				t.Errorf("sequential scan:\n%s\n%s", sql, plan)
			case strings.Contains(line, "saga_inputs_early") && strings.Contains(cond, "input <= "): // cleanup, with a limit
			case cond == "", found[1] == "" && !strings.Contains(cond, "key = ") && !strings.Contains(cond, "command = ") && !strings.Contains(cond, "name ") && !strings.Contains(cond, "plan = "):
				t.Errorf("scan of a whole index or a whole saga: %s\n%s\n%s", line, sql, plan)
			}
		}
	}
	if len(tr.seen) < 25 {
		t.Errorf("traced %d statements, want at least 25", len(tr.seen))
	}
}

// explain returns the generic plan of a statement, which a session caches for all arguments.
func (w *scriptFixture) explain(sql string, settings ...string) string {
	w.t.Helper()
	tx, err := w.pool.Begin(w.t.Context())
	if err != nil {
		w.t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(context.Background()) }()
	for _, set := range append(settings, "SET LOCAL plan_cache_mode = force_generic_plan") {
		livetest.Exec(w.t, tx, set)
	}
	prepared, err := tx.Conn().Prepare(w.t.Context(), "explained", sql)
	if err != nil {
		w.t.Fatalf("%v\n%s", err, sql)
	}
	defer func() { _ = tx.Conn().Deallocate(context.Background(), "explained") }()
	call := "EXPLAIN EXECUTE explained"
	if n := len(prepared.ParamOIDs); n > 0 {
		call += "(" + strings.TrimSuffix(strings.Repeat("NULL, ", n), ", ") + ")"
	}
	lines := livetest.QueryColumn[string](w.t, tx, call, pgx.QueryExecModeSimpleProtocol)
	return strings.Join(lines, "\n")
}

package admin

import (
	"context"
	"encoding/json"
	"math"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// noon is the time at which the instances in these tests start.
var noon = time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC)

// after returns the time that many seconds after noon.
func after(seconds int) time.Time { return noon.Add(time.Duration(seconds) * time.Second) }

// fixture is a database into which a test writes the rows that managers, dispatchers and relays would write.
type fixture struct {
	t    testing.TB
	pool *pgxpool.Pool
}

func newFixture(t testing.TB) *fixture {
	t.Helper()
	return &fixture{t: t, pool: pgtest.New(t)}
}

func (w *fixture) exec(sql string, args ...any) {
	w.t.Helper()
	livetest.Exec(w.t, w.pool, sql, args...)
}

func (w *fixture) progress(steps []flow.Step, plan ...string) []byte {
	w.t.Helper()
	text, err := json.Marshal(flow.Progress{Steps: steps, Plan: plan})
	if err != nil {
		w.t.Fatal(err)
	}
	return text
}

// addInstance inserts run 1 of checkout 812, started at noon, with the given steps.
func (w *fixture) addInstance(state flow.State, steps ...flow.Step) {
	w.t.Helper()
	w.exec(`INSERT INTO daybook.sagas (saga, key, run, version, kind, state, progress, content_type, data, started_by, correlation_id, started_at, changed_at)
		VALUES ('checkout', '812', 1, 1, 'process', $1, $2, 'application/json', '{}', gen_random_uuid(), 'c-812', $3, $3)`,
		string(state), w.progress(steps, "reserve-stock", "take-payment", "hand-over"), noon)
}

// set updates the row of checkout 812.
func (w *fixture) set(assignments string, args ...any) {
	w.t.Helper()
	w.exec(`UPDATE daybook.sagas SET `+assignments+` WHERE saga = 'checkout' AND key = '812'`, args...)
}

// markStuck marks the instance as stuck, as a manager would.
func (w *fixture) markStuck(reason, step, text string, at time.Time) {
	w.t.Helper()
	w.set(`stuck = $1, stuck_step = $2, stuck_text = $3, stuck_since = $4`, reason, step, text, at)
}

// send records the first command of a step as sent, and returns its ID.
func (w *fixture) send(step string, direction flow.Direction, kind, target string, at time.Time) uuid.UUID {
	w.t.Helper()
	ref := flow.Ref{Saga: "checkout", Key: "812", Run: 1}
	id := flow.CommandID(ref, step, direction, 1)
	w.exec(`INSERT INTO daybook.saga_commands (command, saga, key, run, step, direction, intent, type, target, content_type, data, sent_at)
		VALUES ($1, 'checkout', '812', 1, $2, $3, 1, $4, $5, 'application/json', '{}', $6)`, id, step, string(direction), kind, target, at)
	return id
}

// enqueue puts a command into the outbox, and returns its position.
func (w *fixture) enqueue(id uuid.UUID, kind, target string, at time.Time) (position int64) {
	w.t.Helper()
	tx, err := w.pool.Begin(w.t.Context())
	if err != nil {
		w.t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(context.Background()) }()
	err = tx.QueryRow(w.t.Context(), `WITH p AS (SELECT nextval('daybook.log_position') AS position)
		INSERT INTO daybook.outbox (first_position, last_position, id, partition, topic, key, type, content_type, data, recorded_at)
		SELECT p.position, p.position, $1, daybook.partition_of($2, s.partitions), 'commands', $2, $3, 'application/json', '{}', $4
		  FROM p, daybook.store s RETURNING first_position`, id, target, kind, at).Scan(&position)
	if err == nil {
		err = tx.Commit(w.t.Context())
	}
	if err != nil {
		w.t.Fatal(err)
	}
	return position
}

// storeResult stores a command's result, as a dispatcher would.
func (w *fixture) storeResult(id uuid.UUID, state, code, reason string, at time.Time) {
	w.t.Helper()
	w.exec(`INSERT INTO daybook.operations (id, type, state, code, reason, accepted_at, started_at, finished_at) VALUES ($1, 't', $2, $3, $4, $5, $5, $5)`,
		id, state, code, reason, at)
}

// receiveResult copies a command's result to the saga's row, as a manager does when the reply arrives.
func (w *fixture) receiveResult(id uuid.UUID, at time.Time) {
	w.t.Helper()
	w.exec(`UPDATE daybook.saga_commands c SET state = o.state, code = o.code, reason = o.reason, replied_at = $2 FROM daybook.operations o WHERE o.id = c.command AND c.command = $1`, id, at)
}

func (w *fixture) addTimer(name, does string, due time.Time) {
	w.t.Helper()
	w.exec(`INSERT INTO daybook.timers (queue, name, due_at, visible_at, does, set_at) VALUES ($1, $2, $3, $3, $4, $5)`,
		store.TimerQueue("checkout"), flow.TimerName(flow.Ref{Saga: "checkout", Key: "812", Run: 1}, name), due, does, noon)
}

// addConsumer registers a consumer with one segment, whose lease expires at until.
func (w *fixture) addConsumer(name, kind string, version int, floor int64, until, committed time.Time) {
	w.t.Helper()
	w.exec(`INSERT INTO daybook.consumers (consumer, version, kind) VALUES ($1, $2, $3)`, name, version, kind)
	w.exec(`INSERT INTO daybook.segments (consumer, version, segment, first_partition, last_partition, owner, floor, expires_at, committed_at)
		SELECT $1, $2, 0, 0, s.partitions - 1, 'host-1', $3, $4, $5 FROM daybook.store s`, name, version, floor, until, committed)
}

// addIdleWorkers registers a manager and a dispatcher that are running and have no backlog.
func (w *fixture) addIdleWorkers(at time.Time) {
	w.t.Helper()
	w.addConsumer(store.EventsConsumer("checkout"), "saga", 1, 1<<40, at.Add(time.Hour), at)
	w.addConsumer(store.RepliesConsumer("checkout"), "saga", 1, 1<<40, at.Add(time.Hour), at)
	w.addConsumer(dispatcherName, "dispatcher", 1, 1<<40, at.Add(time.Hour), at)
}

func (w *fixture) explain(now time.Time, options ...ExplainOption) Explanation {
	w.t.Helper()
	e, err := Explain(w.t.Context(), w.pool, "checkout", "812", append(options, At(now))...)
	if err != nil {
		w.t.Fatal(err)
	}
	return e
}

// wantSentence checks the reason, the sentence and the Stuck flag.
func (w *fixture) wantSentence(e Explanation, reason, sentence string) {
	w.t.Helper()
	if e.Reason != reason || e.Sentence != sentence {
		w.t.Errorf("got reason %q, want %q; got sentence\n  %s\nwant\n  %s", e.Reason, reason, e.Sentence, sentence)
	}
	if stuck := reason != "" && reason != ReasonRetrying; e.Stuck != stuck {
		w.t.Errorf("got Stuck = %v, want %v", e.Stuck, stuck)
	}
}

// wantCommands checks the CLI commands that the main problem suggests.
func (w *fixture) wantCommands(e Explanation, commands ...string) {
	w.t.Helper()
	if len(e.Problems) == 0 || e.Problems[0].Remedy == "" {
		w.t.Errorf("got problems %+v, want one with a remedy", e.Problems)
		return
	}
	if got := strings.Join(e.Problems[0].Commands, "\n"); got != strings.Join(commands, "\n") {
		w.t.Errorf("got commands\n%s\nwant\n%s", got, strings.Join(commands, "\n"))
	}
}

// tracer records the statements that a pool executes.
type tracer struct {
	mu   sync.Mutex
	seen map[string][]any
}

func (tr *tracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	if strings.Contains(data.SQL, `"daybook".`) {
		tr.seen[data.SQL] = data.Args
	}
	return ctx
}

func (*tracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func (tr *tracer) TraceBatchStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	for _, q := range data.Batch.QueuedQueries {
		if strings.Contains(q.SQL, `"daybook".`) {
			tr.seen[q.SQL] = q.Arguments
		}
	}
	return ctx
}

func (*tracer) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {}
func (*tracer) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData)     {}

func (tr *tracer) clear() {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	clear(tr.seen)
}

var (
	planScan    = regexp.MustCompile(`Scan .*on .*\(actual rows=([\d.]+) loops=(\d+)\)`) // PostgreSQL 18 prints decimals
	planRemoved = regexp.MustCompile(`Rows Removed by (?:Filter|Index Recheck): (\d+)`)
)

// rowsRead returns the number of table rows that a query plan read.
func rowsRead(t testing.TB, plan string) (read int) {
	t.Helper()
	loops := 1
	for line := range strings.Lines(plan) {
		number := func(text string) int {
			n, err := strconv.ParseFloat(text, 64)
			if err != nil {
				t.Fatal(err)
			}
			return int(math.Round(n))
		}
		switch m, removed := planScan.FindStringSubmatch(line), planRemoved.FindStringSubmatch(line); {
		case m != nil && strings.Contains(line, "Subquery Scan"), m != nil && strings.Contains(line, "CTE Scan"), m != nil && strings.Contains(line, "Function Scan"):
			loops = 0
		case m != nil:
			loops = number(m[2])
			read += number(m[1]) * loops
		case removed != nil:
			read += number(removed[1]) * loops
		}
	}
	return read
}

// tracedPool returns another pool on the same database, and the tracer that records its statements.
func (w *fixture) tracedPool() (*pgxpool.Pool, *tracer) {
	w.t.Helper()
	cfg, err := pgxpool.ParseConfig(pgtest.URL(w.pool))
	if err != nil {
		w.t.Fatal(err)
	}
	tr := &tracer{seen: map[string][]any{}}
	cfg.ConnConfig.Tracer, cfg.MaxConns = tr, 2
	pool := livetest.Connect(w.t, cfg)
	return pool, tr
}

// queryPlans runs EXPLAIN ANALYZE on each traced statement, and returns the plans by statement.
func (w *fixture) queryPlans(tr *tracer) map[string]string {
	w.t.Helper()
	tr.mu.Lock()
	defer tr.mu.Unlock()
	plans := map[string]string{}
	for sql, args := range tr.seen {
		tx, err := w.pool.Begin(w.t.Context())
		if err != nil {
			w.t.Fatal(err)
		}
		livetest.Exec(w.t, tx, `SET LOCAL enable_seqscan = off; SET LOCAL plan_cache_mode = force_custom_plan; SET LOCAL jit = off`)
		lines := livetest.QueryColumn[string](w.t, tx, "EXPLAIN (ANALYZE, COSTS OFF, TIMING OFF) "+sql, args...)
		if err := tx.Rollback(w.t.Context()); err != nil {
			w.t.Fatal(err)
		}
		plans[sql] = strings.Join(lines, "\n")
	}
	return plans
}

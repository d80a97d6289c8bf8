package choices_test

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// The kinds of counts.
const (
	commits    = iota // transactions that store events
	statements        // of callers and workers
	plans             // also of the statements inside functions
	kinds
)

type counts [kinds]float64

func (c counts) String() string {
	return fmt.Sprintf("%.2f commits, %.2f statements and %.2f plans", c[commits], c[statements], c[plans])
}

func (c counts) exceeds(limit counts) bool {
	return c[commits] > limit[commits] || c[statements] > limit[statements] || c[plans] > limit[plans]
}

func medians(rounds []counts) (middle counts) {
	for kind := range middle {
		slices.SortFunc(rounds, func(a, b counts) int { return cmp.Compare(a[kind], b[kind]) })
		middle[kind] = rounds[len(rounds)/2][kind]
	}
	return middle
}

// trip is a statement or a batch.
type trip struct {
	sql        string
	args       string
	statements int
}

// untraced gets the plans of statements that are sent through pgconn. They count every time.
var untraced = trip{sql: "(statements that no tracer sees)"}

// meter is a pgx tracer that counts the statements and plans of distinct round trips.
type meter struct {
	// hold keeps round trips from starting while it is locked.
	hold sync.RWMutex

	mu      sync.Mutex
	plans   map[trip]int            // of the round trips since the last reset
	running map[*pgconn.PgConn]trip // the zero trip stands for one that does not count
}

func newMeter() *meter { return &meter{plans: map[trip]int{}, running: map[*pgconn.PgConn]trip{}} }

// attach makes the server send a notice for each plan, and keep those out of its own log.
func (m *meter) attach(cfg *pgx.ConnConfig) {
	cfg.Tracer = m
	cfg.RuntimeParams["log_planner_stats"] = "on"
	cfg.RuntimeParams["client_min_messages"] = "log"
	cfg.RuntimeParams["log_min_messages"] = "fatal"
	cfg.OnNotice = func(conn *pgconn.PgConn, notice *pgconn.Notice) {
		m.mu.Lock()
		defer m.mu.Unlock()
		t, traced := m.running[conn]
		if !traced {
			t = untraced
		}
		if t != (trip{}) && notice.Message == "PLANNER STATISTICS" {
			m.plans[t]++
		}
	}
}

func (m *meter) start(conn *pgx.Conn, queries ...*pgx.QueuedQuery) {
	t := trip{statements: len(queries)}
	for _, q := range queries {
		args, err := json.Marshal(q.Arguments) // unlike fmt, it follows pointers
		if err != nil {
			args = fmt.Append(nil, q.Arguments)
		}
		t.sql += q.SQL + "\x00"
		t.args += string(args)
	}
	m.hold.RLock()
	defer m.hold.RUnlock()
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, repeated := m.plans[t]; repeated {
		m.running[conn.PgConn()] = trip{}
		return
	}
	m.plans[t] = 0
	m.running[conn.PgConn()] = t
}

func (m *meter) end(conn *pgx.Conn) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.running, conn.PgConn())
}

func (m *meter) reset() {
	m.mu.Lock()
	defer m.mu.Unlock()
	clear(m.plans)
	for conn := range m.running {
		m.running[conn] = trip{}
	}
}

func (m *meter) read() (sum counts) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for t, n := range m.plans {
		sum[statements] += float64(t.statements)
		sum[plans] += float64(n)
	}
	return sum
}

// describe lists the round trips since the last reset.
func (m *meter) describe() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	sent := map[string]int{}
	planned := map[string]int{}
	for t, n := range m.plans {
		sent[t.sql]++
		planned[t.sql] += n
	}
	var text strings.Builder
	for _, sql := range slices.Sorted(maps.Keys(sent)) {
		fmt.Fprintf(&text, "%d times, with %d plans:", sent[sql], planned[sql])
		for statement := range strings.SplitSeq(strings.TrimSuffix(sql, "\x00"), "\x00") {
			fmt.Fprintf(&text, " %.70s;", strings.Join(strings.Fields(statement), " "))
		}
		text.WriteByte('\n')
	}
	return text.String()
}

func (m *meter) TraceQueryStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	m.start(conn, &pgx.QueuedQuery{SQL: data.SQL, Arguments: data.Args})
	return ctx
}

func (m *meter) TraceBatchStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	m.start(conn, data.Batch.QueuedQueries...)
	return ctx
}

func (m *meter) TraceQueryEnd(_ context.Context, conn *pgx.Conn, _ pgx.TraceQueryEndData) {
	m.end(conn)
}

func (m *meter) TraceBatchEnd(_ context.Context, conn *pgx.Conn, _ pgx.TraceBatchEndData) {
	m.end(conn)
}

func (*meter) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {}

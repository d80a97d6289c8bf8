package pgstore_test

import (
	"context"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/deadletter"
)

// planRecorder collects the auto_explain output, with buffer counts, of every statement on a pool.
type planRecorder struct {
	mu    sync.Mutex
	plans []string
}

var buffers = regexp.MustCompile(`Buffers: shared (?:hit=(\d+))?(?: ?read=(\d+))?`)

func (c *planRecorder) pool(t testing.TB, pool *pgxpool.Pool) *pgxpool.Pool {
	t.Helper()
	cfg := pool.Config()
	cfg.ConnConfig.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.plans = append(c.plans, n.Message)
	}
	cfg.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, `LOAD 'auto_explain'; SET auto_explain.log_min_duration = 0; SET auto_explain.log_analyze = on; SET auto_explain.log_buffers = on;
			SET auto_explain.log_timing = off; SET auto_explain.log_nested_statements = on; SET client_min_messages = log`, pgx.QueryExecModeSimpleProtocol)
		return err
	}
	return livetest.Connect(t, cfg)
}

// take returns the number of plans since the last call, and the buffer count and text of the most expensive one.
func (c *planRecorder) take() (plans int, most int, costliest string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, plan := range c.plans {
		if m := buffers.FindStringSubmatch(plan); m != nil {
			hit, _ := strconv.Atoi(m[1])
			read, _ := strconv.Atoi(m[2])
			if hit+read > most {
				most, costliest = hit+read, plan
			}
		}
	}
	plans, c.plans = len(c.plans), nil
	return plans, most, costliest
}

// fillStore inserts n events, n messages, n/5 dead letters and n/1000 blocked keys. It also registers consumers with
// large backlogs.
func fillStore(t testing.TB, pool *pgxpool.Pool, n int) {
	t.Helper()
	insertRelay(t, pool, 0)
	subscribe(t, pool, "view", "", 0)
	subscribe(t, pool, "busy", "all", int64(n))
	subscribe(t, pool, "quiet", "none", 0)
	subscribe(t, pool, "late", "rare", 0)
	mustExec(t, pool, `UPDATE daybook.consumers SET kind = 'projection', source = CASE consumer WHEN 'busy' THEN 'topic all' WHEN 'quiet' THEN 'topic none' WHEN 'late' THEN 'topic rare' ELSE '' END
		WHERE consumer <> 'outbox-relay'`)
	mustExec(t, pool, `SELECT daybook.ensure_ranges((3 + 2 * $1::int / range_size)::int) FROM daybook.store`, n)
	mustExec(t, pool, `INSERT INTO daybook.streams (stream_id, version, partition)
		SELECT 'order-' || k, $1::int / 1000, daybook.partition_of('order-' || k, 64) FROM generate_series(0, 999) k`, n)
	mustExec(t, pool, `INSERT INTO daybook.events (version, id, partition, stream_id, type, data)
		SELECT i / 1000 + 1, gen_random_uuid(), s.partition, s.stream_id, 'test.happened', '\x00' FROM generate_series(0, $1::int - 1) i JOIN daybook.streams s ON s.stream_id = 'order-' || i % 1000`, n)
	insertOutboxRows(t, pool, n)
	insertMessage(t, pool, "rare", "k", "x")
	mustExec(t, pool, `INSERT INTO daybook.outbox_tails (consumer, version, topic, partition, position)
		SELECT 'outbox-relay', 2, t, p, last_value FROM daybook.log_position, generate_series(0, 63) p, unnest('{all,rare}'::text[]) t`)
	mustExec(t, pool, `INSERT INTO daybook.letters (letter, consumer, version, sequence, partition, position, state, kind, attempts, round, fingerprint, errors, first_errors,
		  first_failed_at, last_failed_at, handler, program, closed_at, id, type, schema_version, flags, content_type, tenant, correlation_id, causation_id, actor, headers, data, recorded_at)
		SELECT gen_random_uuid(), 'view', 1, 'key-' || i, i % 64, i, CASE WHEN i % 200 = 0 THEN 'parked' ELSE 'applied' END, 'permanent', 5, 5, 'f' || i % 7, '{no}', '{no}',
		  now(), now(), 'h', 'p', CASE WHEN i % 200 <> 0 THEN now() END, gen_random_uuid(), 'test.happened', 1, 0, '', '', '', '', '', '', repeat('x', 100)::bytea, now()
		  FROM generate_series(1, $1::int / 5) i`, n)
	mustExec(t, pool, `INSERT INTO daybook.parked (consumer, version, sequence, partition, state, first_position, last_position)
		SELECT consumer, version, sequence, partition, 'parked', position, position FROM daybook.letters WHERE state = 'parked'`)
	mustExec(t, pool, `VACUUM ANALYZE`)
}

// Status and health queries cost the same on a store of any size, except for about one buffer per blocked key.
func TestStatusCostsTheSameOnALargeStore(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	full := testscale.N(300_000) // events and messages; a tenth of that at the default scale
	pagesByCall := map[string][2]int{}
	plansInSmallStore := map[string]int{}
	for i, n := range []int{full / 10, full} {
		pool := pgtest.New(t)
		fillStore(t, pool, n)
		var c planRecorder
		traced := c.pool(t, pool)
		store := openStore(t, traced, pgstore.Config{})
		letters, err := letteradmin.New(traced, deadletter.Config{})
		if err != nil {
			t.Fatal(err)
		}
		for name, call := range map[string]func() error{
			"status":             func() error { _, err := store.Status(t.Context()); return err },
			"health":             func() error { store.Health(t.Context()); return nil },
			"blocker":            func() error { _, _, err := store.Blocker(t.Context()); return err },
			"safe head":          func() error { _, err := store.SafeHead(t.Context()); return err },
			"dead letter status": func() error { _, err := letteradmin.Status(t.Context(), letters); return err },
			"dead letter list": func() error {
				_, err := letters.List(t.Context(), deadletter.Filter{Consumer: "view", Version: 1})
				return err
			},
		} {
			_, _, _ = c.take()
			start := time.Now()
			if err := call(); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			took := time.Since(start)
			plans, most, costliest := c.take()
			pair := pagesByCall[name]
			pair[i] = most
			pagesByCall[name] = pair
			t.Logf("%d events: %s: %d statements, the most expensive touches %d buffers, %s in total", n, name, plans, most, took.Round(time.Millisecond))
			if plans == 0 {
				t.Errorf("%s: no plan was seen", name)
			}
			for _, table := range forbiddenScans(costliest) {
				if !strings.HasPrefix(table, "parked") && !strings.HasPrefix(table, "segments") && !strings.HasPrefix(table, "redrives") {
					t.Errorf("%s scans %s sequentially:\n%s", name, table, costliest)
				}
			}
			if limit := 3*pair[0] + n/500 + 50; i == 1 && most > limit {
				t.Errorf("%s: got %d buffers, want about the %d of a store a tenth the size:\n%s", name, most, pair[0], costliest)
			}
			if i == 0 {
				plansInSmallStore[name] = plans
			} else if plans > 2*plansInSmallStore[name] {
				t.Errorf("%s: got %d statements, want about the %d of a store a tenth the size", name, plans, plansInSmallStore[name])
			}
			if strings.Contains(costliest, "JIT:") { // compilation can take seconds, and touches no buffer
				t.Errorf("%s compiles its statement:\n%s", name, costliest)
			}
		}
	}
}

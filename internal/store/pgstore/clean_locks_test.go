package pgstore_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// lockWaits collects the server's notices about lock waits of a millisecond or more. It ignores relation extension
// locks, which writers take among themselves.
type lockWaits struct {
	mu    sync.Mutex
	waits []string
}

// pool returns a pool on the same database that reports its lock waits to w.
func (w *lockWaits) pool(t testing.TB, pool *pgxpool.Pool) *pgxpool.Pool {
	t.Helper()
	cfg := pool.Config()
	for k, v := range map[string]string{"deadlock_timeout": "1ms", "log_lock_waits": "on", "client_min_messages": "log"} {
		cfg.ConnConfig.RuntimeParams[k] = v
	}
	cfg.ConnConfig.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) {
		w.mu.Lock()
		defer w.mu.Unlock()
		if strings.Contains(n.Message, "still waiting for") && !strings.Contains(n.Message, "on extension of") {
			w.waits = append(w.waits, n.Message)
		}
	}
	return livetest.Connect(t, cfg)
}

// seen returns the waits recorded so far.
func (w *lockWaits) seen() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.waits)
}

// No append waits as much as a millisecond for a lock that Clean holds.
func TestCleanDoesNotBlockAppends(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{RangeSize: 5000}))
	var waits lockWaits
	store := openStore(t, waits.pool(t, pool), pgstore.Config{Routes: []eventstore.Route{{Topic: "all"}}})
	cleaning := openStore(t, namedPool(t, pool, "cleaner"), pgstore.Config{})
	insertRelay(t, pool, 0)
	subscribeCaughtUpReader(t, pool)
	last := insertOutboxRows(t, pool, max(testscale.N(200_000), 20_000))
	var stop atomic.Bool
	var writers sync.WaitGroup
	for range 4 {
		writers.Go(func() {
			for !stop.Load() {
				if _, err := store.Append(context.Background(), eventstore.To(newStream("order"), eventstore.NoStream, newEvent("x"))); err != nil {
					t.Errorf("append: %v", err)
					return
				}
			}
		})
	}
	for i := int64(1); i <= 20; i++ {
		setCheckpoint(t, pool, "outbox-relay", last*i/20)
		for _, r := range concurrently(2, func(int) error { // two processes at once
			_, err := cleaning.Outbox().Clean(context.Background(), time.Hour)
			return err
		}) {
			if r != nil {
				t.Error(r)
			}
		}
	}
	report := mustClean(t, cleaning)
	stop.Store(true)
	writers.Wait()
	if _, low := countOutboxRows(t, pool, last); low != 0 || report.Cleaned.Ordinal() != last || queryValue[int](t, pool, `SELECT count(*) FROM daybook.ranges WHERE outbox_emptied`) == 0 {
		t.Errorf("got report %+v and %d uncleaned rows, want everything cleaned and a table partition emptied", report, low)
	}
	for _, wait := range waits.seen() {
		t.Error(wait)
	}
	// Control: a real lock wait is recorded.
	before := len(waits.seen())
	tx := beginTx(t, pool)
	mustExec(t, tx, `LOCK TABLE daybook.streams IN SHARE MODE`)
	done := make(chan error, 1)
	go func() {
		_, err := store.Append(context.Background(), eventstore.To(newStream("order"), eventstore.NoStream, newEvent("x")))
		done <- err
	}()
	await(t, "the lock wait to be recorded", func() bool { return len(waits.seen()) > before })
	mustCommit(t, tx)
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// Four processes clean two million messages during 500 appends per second. The p99 append latency must stay below twice
// the baseline. The limit is checked only at full scale.
func TestAppendLatencyDuringClean(t *testing.T) {
	testscale.Long(t)
	full := testscale.Factor() >= 1
	messages, length := 2_000_000, 30*time.Second
	if !full {
		messages, length = 40_000, time.Second
	}
	pool := pgtest.New(t)
	store := openStore(t, pool, pgstore.Config{Routes: []eventstore.Route{{Topic: "all"}}})
	insertRelay(t, pool, 0)
	subscribeCaughtUpReader(t, pool)
	last := insertOutboxRows(t, pool, messages)
	measure := func() time.Duration {
		var mu sync.Mutex
		var took []time.Duration
		var writers sync.WaitGroup
		tick := time.NewTicker(2 * time.Millisecond)
		defer tick.Stop()
		for end := time.Now().Add(length); time.Now().Before(end); {
			<-tick.C
			writers.Go(func() {
				start := time.Now()
				_, err := store.Append(context.Background(), eventstore.To(newStream("order"), eventstore.NoStream, newEvent("x")))
				mu.Lock()
				defer mu.Unlock()
				if took = append(took, time.Since(start)); err != nil {
					t.Errorf("append: %v", err)
				}
			})
		}
		writers.Wait()
		slices.Sort(took)
		return took[len(took)*99/100]
	}
	measure() // Warm up connections and prepared statements.
	without := measure()
	setCheckpoint(t, pool, "outbox-relay", last)
	ctx, cancel := context.WithCancel(t.Context())
	var cleaners sync.WaitGroup
	for i := range 4 {
		node := openStore(t, namedPool(t, pool, fmt.Sprint("node", i)), pgstore.Config{})
		cleaners.Go(func() {
			every := time.NewTicker(length / 10)
			defer every.Stop()
			for ctx.Err() == nil {
				if _, err := node.Outbox().Clean(ctx, time.Hour); err != nil && ctx.Err() == nil {
					t.Errorf("clean: %v", err)
					return
				}
				select {
				case <-ctx.Done():
				case <-every.C:
				}
			}
		})
	}
	with := measure()
	cancel()
	cleaners.Wait()
	mustClean(t, store)
	t.Logf("p99 append latency: %s while cleaning, %s otherwise", with, without)
	if _, low := countOutboxRows(t, pool, last); low != 0 {
		t.Errorf("got %d uncleaned messages, want 0", low)
	}
	if full && with > 2*without+5*time.Millisecond {
		t.Errorf("got p99 append latency %s while cleaning, want at most twice the baseline %s", with, without)
	}
}

package dispatch

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// PostgreSQL is killed at each probe point, once for longer than a command's timeout. The outage uses up neither
// attempts nor time, so every command succeeds.
func TestDispatcherWaitsForUnavailableDatabase(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	server, pool := livetest.Server(t)
	f, err := openFixture(t.Context(), pool)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.store.Close)
	f.t = t
	s := newSender(f)
	at, crash := make(chan struct{}), atomic.Pointer[string]{}
	reached := func(point string) {
		if want := crash.Load(); want != nil && *want == point && crash.CompareAndSwap(want, nil) {
			at <- struct{}{}
			<-at // the server is gone
		}
	}
	f.onPut(func(_ context.Context, point string, _ put) { reached(point) })
	d := f.dispatcher(nil, Config{BatchSize: 20, Attempts: 2, Timeout: 2 * time.Second, probe: reached})
	f.start(d)
	for _, point := range []string{atDeciding, atAppended, probeRan, probeReplied, consumer.ProbeCommitted} {
		crash.Store(&point)
		for n := range 30 {
			s.put(fmt.Sprint(n % 3))
		}
		<-at
		if err := server.Kill(); err != nil {
			t.Fatal(err)
		}
		at <- struct{}{}
		livetest.Eventually(t, "health reports the outage", func() bool {
			h := d.Health(t.Context())
			return !h.Ready && h.State == "waiting" && h.Reason != ""
		})
		if point == atDeciding {
			<-time.After(3 * time.Second) // longer than a command may take
		}
		if err := server.Restart(t.Context()); err != nil {
			t.Fatal(err)
		}
		livetest.Eventually(t, "the database is back", func() bool { return pool.Ping(t.Context()) == nil })
		pool.Reset()
		s.wantAllDone()
	}
	livetest.Eventually(t, "health is ready", func() bool { return d.Health(t.Context()).Ready })
}

// The server terminates all connections repeatedly. Every command takes effect once.
func TestCommandsSurviveBrokenConnections(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	s := newSender(f)
	for n := range 150 {
		s.put(fmt.Sprint(n % 6))
	}
	f.onPut(func(context.Context, string, put) { <-time.After(2 * time.Millisecond) })
	countFinished := func() (n int, err error) {
		err = f.pool.QueryRow(context.Background(), "SELECT count(*) FROM daybook.operations WHERE finished_at IS NOT NULL").Scan(&n)
		return n, err
	}
	stopped := make(chan struct{})
	var breaking sync.WaitGroup
	breaking.Go(func() {
		for last := -1; ; {
			select {
			case <-stopped:
				return
			case <-time.After(400 * time.Millisecond):
				n, err := countFinished()
				if err != nil || n == last { // allow progress between terminations, however slow the machine is
					continue
				}
				last = n
				_, _ = f.pool.Exec(context.Background(), `SELECT pg_terminate_backend(pid) FROM pg_stat_activity
				 WHERE datname = current_database() AND pid <> pg_backend_pid() AND backend_type = 'client backend'`)
			}
		}
	})
	f.run(Config{BatchSize: 10, Attempts: 50})
	livetest.Eventually(t, "half of the commands finish", func() bool {
		n, err := countFinished()
		return err == nil && n > 75
	})
	close(stopped)
	breaking.Wait()
	f.pool.Reset() // the checks must not use a connection that was terminated
	s.wantAllDone()
}

// A server that is shutting down may terminate one connection while it still answers on others. The retry must wait.
func TestRetryWaitsAfterConnectionError(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	var first time.Time
	f.onAnything(func(context.Context, anything) (bus.Reply, error) {
		if first.IsZero() {
			first = time.Now()
		}
		if time.Since(first) < backoff.DefaultMin/2 {
			return bus.Reply{}, &pgconn.PgError{Severity: "FATAL", Code: "57P01", Message: "terminating connection due to unexpected postmaster exit"}
		}
		return bus.Reply{}, nil
	})
	f.run(Config{Attempts: 2})
	f.awaitState(f.send(anything{"a"}), bus.OperationDone)
}

func TestLostConnectionRepeatsNoFinishedCommand(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	calls := f.failWith(nil)
	var cut atomic.Bool
	f.run(Config{Lease: time.Hour, probe: func(point string) {
		if point == probeReplied && !cut.Swap(true) {
			f.exec(`SELECT pg_terminate_backend(pid, 60000) FROM pg_locks
			         WHERE relation = 'daybook.operations'::regclass AND mode = 'RowExclusiveLock'
			           AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
			           AND pid IN (SELECT pid FROM pg_stat_activity WHERE state = 'idle in transaction')`)
		}
	}})
	f.awaitState(f.send(anything{"a"}), bus.OperationDone)
	if n := calls.Load(); n != 1 {
		t.Errorf("the command ran %d times", n)
	}
}

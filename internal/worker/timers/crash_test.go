package timers_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

const crashLease = 2 * time.Second

// A process is killed in its handler, before the commit. Another runner takes over when the lease expires, and the
// effect happens once.
func TestTakeoverAfterKillInHandler(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := newPool(t)
	execute(t, pool, createFiredSQL)
	set(t, pool, nil, timers.Setting{Name: "x"})
	p := livetest.Spawn(t, livetest.Child{DB: pool})
	p.WaitForLine("handling")
	p.Kill()
	p.Wait()
	if n := count(t, pool, "fired"); n != 0 {
		t.Fatalf("got %d effects from an uncommitted transaction, want 0", n)
	}
	until := queryValue[time.Time](t, pool, `SELECT visible_at FROM daybook.timers`)
	startRunner(t, pool, timers.Config{Poll: 50 * time.Millisecond}, recordFirings(pool, "next"))
	eventually(t, "the second runner has fired the timer", func() bool { return count(t, pool, "fired") == 1 })
	if now := queryValue[time.Time](t, pool, `SELECT clock_timestamp()`); now.Before(until) {
		t.Errorf("taken over at %s, within the lease, which ends at %s", now, until)
	}
	if by := queryValue[string](t, pool, `SELECT string_agg(runner, ',') FROM fired`); by != "next" {
		t.Errorf("got effects by %s, want only by next", by)
	}
}

// Connections are terminated repeatedly while timers fire. Every timer still takes effect exactly once.
func TestTimersFireOnceDespiteBrokenConnections(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := newPool(t)
	execute(t, pool, createFiredSQL)
	const n = 400
	var settings []timers.Setting
	for i := range n {
		settings = append(settings, timers.Setting{Name: fmt.Sprint(i), Spread: 2 * time.Second})
	}
	set(t, pool, nil, settings...)
	runnerPool, err := pgxpool.New(t.Context(), pgtest.URL(pool))
	if err != nil {
		t.Fatal(err)
	}
	defer runnerPool.Close()
	var runners []testRunner
	for i := range 2 {
		runners = append(runners, startRunner(t, runnerPool, timers.Config{Poll: 50 * time.Millisecond, Ahead: -1, Lease: time.Second, Group: 5}, recordFirings(runnerPool, fmt.Sprint(i))))
	}
	conn, err := pool.Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Release()
	cuts := 0
	eventually(t, "all timers have fired", func() bool {
		if cuts < 20 {
			cuts += min(1, queryValue[int](t, conn, `SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
				WHERE datname = current_database() AND pid <> pg_backend_pid() AND backend_type = 'client backend' AND random() < 0.3`))
		}
		return !queryValue[bool](t, conn, `SELECT EXISTS (SELECT FROM daybook.timers)`)
	})
	if all := queryValue[int](t, conn, `SELECT count(*) FROM fired`); all != n || queryValue[int](t, conn, `SELECT count(DISTINCT name) FROM fired`) != n {
		t.Errorf("got %d effects, want one for each of %d timers", all, n)
	}
	if cuts < 5 {
		t.Errorf("terminated connections %d times, want at least 5", cuts)
	}
	for _, r := range runners {
		if err := r.stop(); err != nil {
			t.Error(err)
		}
		t.Logf("%+v", r.Status())
	}
}

// Three runners with clocks 5 s apart run a timer that recurs every minute. Each due time follows from the previous
// one, so the timer fires exactly ten times in ten minutes.
func TestRecurringTimerWithSkewedClocks(t *testing.T) {
	t.Parallel()
	pool := newPool(t)
	execute(t, pool, createFiredSQL)
	clock := &fakeClock{now: epoch}
	handle := func(ctx context.Context, due []timers.Timer) error {
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			held, err := timers.LockOwned(ctx, tx, schema, due)
			if err != nil {
				return err
			}
			if err := recordAndFinish(ctx, tx, "", held); err != nil {
				return err
			}
			b := &pgx.Batch{}
			for _, x := range held {
				timers.Set(b, schema, nil, []timers.Setting{{Queue: x.Queue, Name: x.Name, From: x.Due, After: time.Minute, Payload: []byte(x.Due.Format(time.RFC3339))}})
				b.Queue(`UPDATE fired SET runner = $1 WHERE runner = ''`, x.Due.Sub(epoch).String())
			}
			return tx.SendBatch(ctx, b).Close()
		})
	}
	set(t, pool, at(0), timers.Setting{Name: "every minute", After: time.Minute})
	for _, skew := range []time.Duration{-5 * time.Second, 0, 5 * time.Second} {
		startRunner(t, pool, timers.Config{Clock: func() time.Time { return clock.time().Add(skew) }, Poll: 5 * time.Millisecond}, handle)
	}
	for second := 10; second <= 605; second += 10 {
		clock.step(10 * time.Second)
		want := min((second+5)/60, 10) // by the clock that is ahead
		eventually(t, fmt.Sprintf("%d firings after %d s", want, second), func() bool { return count(t, pool, "fired") >= want })
	}
	slots := strings.Split(queryValue[string](t, pool, `SELECT string_agg(runner, ' ' ORDER BY runner) FROM fired`), " ")
	want := []string{"10m0s", "1m0s", "2m0s", "3m0s", "4m0s", "5m0s", "6m0s", "7m0s", "8m0s", "9m0s"}
	if !slices.Equal(slots, want) {
		t.Errorf("fired at %v, want %v", slots, want)
	}
}

// A runner that is restarted five times carries no timers over from one run to the next.
func TestRunnerRestarts(t *testing.T) {
	t.Parallel()
	pool := newPool(t)
	execute(t, pool, createFiredSQL)
	runner, err := timers.NewRunner(timers.Config{Queue: queue, Lease: 5 * time.Minute, Ahead: 2 * time.Minute}, recordFirings(pool, ""))
	if err != nil {
		t.Fatal(err)
	}
	for i := range 5 {
		set(t, pool, nil, timers.Setting{Name: fmt.Sprint("held-", i), After: time.Minute}, timers.Setting{Name: fmt.Sprint("now-", i)})
		ctx, cancel := context.WithCancel(t.Context())
		var done sync.WaitGroup
		done.Go(func() {
			if err := runner.Run(ctx, pool); err != nil {
				t.Error(err)
			}
		})
		eventually(t, "the due timer has fired and the later ones are held", func() bool { return count(t, pool, "fired") == i+1 && runner.Status().Held == i+1 })
		cancel()
		done.Wait()
		if s := runner.Status(); s.Held != 0 || s.Handling != 0 || s.State != timers.Stopped {
			t.Errorf("got status %+v, want stopped with no timers", s)
		}
	}
	if n := queryValue[int](t, pool, `SELECT count(*) FROM daybook.timers WHERE owner = '' AND visible_at = due_at`); n != 5 {
		t.Errorf("got %d timers released unchanged, want 5", n)
	}
}

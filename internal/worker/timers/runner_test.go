package timers_test

import (
	"context"
	"errors"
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
	"github.com/daybook-go/daybook/internal/worker/retry"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

// createFiredSQL creates the table in which handlers record their effects.
const createFiredSQL = `CREATE TABLE fired (name text, late double precision, runner text)`

// recordFirings returns a handler that inserts a row for each timer that it still owns.
func recordFirings(pool *pgxpool.Pool, runner string) timers.Handler {
	return func(ctx context.Context, due []timers.Timer) error {
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			held, err := timers.LockOwned(ctx, tx, schema, due)
			if err != nil {
				return err
			}
			return recordAndFinish(ctx, tx, runner, held)
		})
	}
}

func recordAndFinish(ctx context.Context, tx pgx.Tx, runner string, held []timers.Timer) error {
	b := &pgx.Batch{}
	names := make([]string, len(held))
	dues := make([]time.Time, len(held))
	for i, x := range held {
		names[i], dues[i] = x.Name, x.Due
	}
	b.Queue(`INSERT INTO fired SELECT name, extract(epoch FROM clock_timestamp() - due), $3 FROM unnest($1::text[], $2::timestamptz[]) AS f(name, due)`, names, dues, runner)
	timers.Finish(b, schema, held)
	return tx.SendBatch(ctx, b).Close()
}

// testRunner is a started runner. stop ends it and waits; the test's cleanup does so too.
type testRunner struct {
	*timers.Runner
	stop func() error
}

func startRunner(t testing.TB, db timers.DB, cfg timers.Config, handle timers.Handler) testRunner {
	t.Helper()
	if cfg.Queue == "" {
		cfg.Queue = queue
	}
	runner, err := timers.NewRunner(cfg, handle)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- runner.Run(ctx, db) }()
	stop := sync.OnceValue(func() error {
		cancel()
		select {
		case err := <-done:
			return err
		case <-time.After(testTimeout):
			t.Error("Run did not return after its context ended")
			return ctx.Err()
		}
	})
	t.Cleanup(func() { _ = stop() })
	return testRunner{runner, stop}
}

var eventually = livetest.Eventually

func count(t testing.TB, pool *pgxpool.Pool, table string) int {
	t.Helper()
	return queryValue[int](t, pool, `SELECT count(*) FROM `+table)
}

// Five runners share 1,000 timers that are due within one second. Each timer takes effect once, and never early.
func TestFiveRunnersFireEachOnce(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := newPool(t)
	execute(t, pool, createFiredSQL)
	const n = 1000
	var settings []timers.Setting
	for i := range n {
		settings = append(settings, timers.Setting{Name: fmt.Sprint(i), After: time.Second, Spread: time.Second})
	}
	set(t, pool, nil, settings...)
	var runners []testRunner
	for i := range 5 {
		runners = append(runners, startRunner(t, pool, timers.Config{Batch: 50, Group: 10, Workers: 1}, recordFirings(pool, fmt.Sprint(i))))
	}
	eventually(t, "all timers are gone", func() bool { return count(t, pool, "daybook.timers") == 0 })
	if all, names := count(t, pool, "fired"), queryValue[int](t, pool, `SELECT count(DISTINCT name) FROM fired`); all != n || names != n {
		t.Errorf("got %d effects of %d timers, want %d of each", all, names, n)
	}
	if early := queryValue[int](t, pool, `SELECT count(*) FROM fired WHERE late < 0`); early != 0 {
		t.Errorf("%d timers fired early", early)
	}
	t.Logf("fired by %d runners, at most %.3f s late", queryValue[int](t, pool, `SELECT count(DISTINCT runner) FROM fired`), queryValue[float64](t, pool, `SELECT max(late) FROM fired`))
	var total int64
	for _, r := range runners {
		total += r.Status().Fired
		if err := r.stop(); err != nil {
			t.Error(err)
		}
	}
	if total != n {
		t.Errorf("the runners report %d fired timers, want 1000", total)
	}
}

// The handler hangs on one timer, alone or in a group. The 100 other timers still fire.
func TestHungHandlerDoesNotBlockOthers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, group := range []int{1, 200} {
		t.Run(fmt.Sprint("groups of ", group), func(t *testing.T) {
			t.Parallel()
			pool := newPool(t)
			execute(t, pool, createFiredSQL)
			var settings []timers.Setting
			for i := range 100 {
				settings = append(settings, timers.Setting{Name: fmt.Sprint(i)})
			}
			set(t, pool, nil, append(settings, timers.Setting{Name: "50-hangs"})...)
			unblock := make(chan struct{})
			ok := recordFirings(pool, "")
			r := startRunner(t, pool, timers.Config{Group: group, Workers: 1, Timeout: 100 * time.Millisecond, Lease: time.Second}, func(ctx context.Context, due []timers.Timer) error {
				if slices.ContainsFunc(due, func(x timers.Timer) bool { return x.Name == "50-hangs" }) {
					<-unblock
					return errors.New("late")
				}
				return ok(ctx, due)
			})
			eventually(t, "the other timers have fired", func() bool { return count(t, pool, "fired") == 100 })
			eventually(t, "the hung timer is isolated and reported", func() bool {
				hung := r.Status().Hung
				return len(hung) > 0 && slices.ContainsFunc(hung, func(h timers.Hung) bool { return slices.Equal(h.Timers, []string{"50-hangs"}) })
			})
			if h := r.Health(t.Context()); !h.Ready || !strings.Contains(h.Reason, "ignore cancellation") {
				t.Errorf("got health %+v, want ready with a hung handler", h)
			}
			// Later timers fire too, and the hung timer's lease is renewed.
			set(t, pool, nil, timers.Setting{Name: "later"})
			eventually(t, "a later timer has fired", func() bool { return count(t, pool, "fired") == 101 })
			first := queryValue[time.Time](t, pool, `SELECT visible_at FROM daybook.timers`)
			eventually(t, "the hung timer's lease is renewed", func() bool {
				return queryValue[time.Time](t, pool, `SELECT visible_at FROM daybook.timers`).After(first)
			})
			if err := r.stop(); err == nil || !strings.Contains(err.Error(), `"50-hangs"`) {
				t.Errorf("Run returned %v, want an error that names 50-hangs", err)
			}
			if owner := queryValue[string](t, pool, `SELECT owner FROM daybook.timers`); owner != "" {
				t.Errorf("the hung timer is owned by %q, want it released", owner)
			}
			close(unblock)
		})
	}
}

// A timer that is claimed early waits in memory until it is due by the database's clock.
func TestRunnerHoldsUntilDue(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := newPool(t)
	execute(t, pool, createFiredSQL)
	set(t, pool, nil, timers.Setting{Name: "soon", After: 500 * time.Millisecond}, timers.Setting{Name: "now"})
	// There is no second poll or renewal, so only the due time can wake the runner.
	startRunner(t, pool, timers.Config{Ahead: 10 * time.Second, Poll: time.Hour, Lease: time.Hour}, recordFirings(pool, ""))
	eventually(t, "both timers have fired", func() bool { return count(t, pool, "fired") == 2 })
	if late := queryValue[float64](t, pool, `SELECT late FROM fired WHERE name = 'soon'`); late < 0 {
		t.Errorf("fired %f s early", -late)
	}
}

// Polling alone finds both a new timer and a retry.
func TestIdleRunnerPollsWithoutWake(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := newPool(t)
	execute(t, pool, createFiredSQL)
	set(t, pool, nil, timers.Setting{Name: "fails"})
	ok := recordFirings(pool, "")
	// A runner that sleeps until the retry or a renewal misses the new timer.
	cfg := timers.Config{Poll: 200 * time.Millisecond, Ahead: -1, Lease: time.Hour, Retry: retry.Policy{Base: 24 * time.Hour, Cap: 24 * time.Hour}}
	startRunner(t, pool, cfg, func(ctx context.Context, due []timers.Timer) error {
		if due[0].Name == "fails" && due[0].Attempts == 0 {
			return errors.New("not the first time")
		}
		return ok(ctx, due)
	})
	eventually(t, "the first attempt has failed", func() bool {
		return queryValue[int](t, pool, `SELECT attempts FROM daybook.timers WHERE name = 'fails'`) == 1
	})
	set(t, pool, nil, timers.Setting{Name: "idle", After: 2 * cfg.Poll})
	livetest.Until(t, pool, "the new timer has fired", `SELECT EXISTS (SELECT FROM fired WHERE name = 'idle')`)
	if late := queryValue[float64](t, pool, `SELECT late FROM fired WHERE name = 'idle'`); late < 0 {
		t.Errorf("fired %f s early", -late)
	}
	execute(t, pool, `UPDATE daybook.timers SET visible_at = clock_timestamp() WHERE name = 'fails'`)
	eventually(t, "the retry has fired", func() bool { return count(t, pool, "fired") == 2 })
}

// Two timers of a group fail repeatedly. They are retried one by one, and the other timers take effect.
func TestFailingTimerIsIsolated(t *testing.T) {
	t.Parallel()
	pool := newPool(t)
	execute(t, pool, createFiredSQL)
	var settings []timers.Setting
	for i := range 20 {
		settings = append(settings, timers.Setting{Name: fmt.Sprint(i)})
	}
	set(t, pool, nil, append(settings, timers.Setting{Name: "10-panics"}, timers.Setting{Name: "10-fails"})...)
	ok := recordFirings(pool, "")
	var mu sync.Mutex
	var attempts []int
	r := startRunner(t, pool, timers.Config{Poll: 10 * time.Millisecond, Retry: retry.Policy{Base: time.Millisecond, Cap: 2 * time.Millisecond}}, func(ctx context.Context, due []timers.Timer) error {
		for _, x := range due {
			switch x.Name {
			case "10-panics":
				if x.Attempts < 2 {
					panic("secret")
				}
			case "10-fails":
				if len(due) == 1 {
					mu.Lock()
					attempts = append(attempts, x.Attempts)
					mu.Unlock()
				}
				if x.Attempts < 4 {
					return errors.New("it always fails")
				}
			}
		}
		return ok(ctx, due)
	})
	eventually(t, "all timers have fired", func() bool { return count(t, pool, "fired") == 22 && r.Status().Fired >= 22 })
	mu.Lock()
	defer mu.Unlock()
	if !slices.Equal(attempts, []int{0, 1, 2, 3, 4}) {
		t.Errorf("got Attempts %v for the failing timer, want 0 to 4", attempts)
	}
	if s := r.Status(); s.Failed != 6 || s.Fired != 22 {
		t.Errorf("got status %+v, want 6 failed and 22 fired", s)
	}
}

// A handler outlasts its lease, as in a suspended process. Another runner takes over, and the late Finish is rejected.
func TestFrozenHandlerIsFenced(t *testing.T) {
	t.Parallel()
	pool := newPool(t)
	execute(t, pool, createFiredSQL)
	clock := &fakeClock{now: epoch}
	set(t, pool, at(0), timers.Setting{Name: "x"})
	began, thaw, refused := make(chan struct{}), make(chan struct{}), make(chan error, 1)
	// A's clock is frozen, so A never renews its lease.
	startRunner(t, pool, timers.Config{Owner: "A", Clock: func() time.Time { return epoch }}, func(ctx context.Context, due []timers.Timer) error {
		close(began)
		<-thaw
		err := pgx.BeginFunc(context.WithoutCancel(ctx), pool, func(tx pgx.Tx) error { return recordAndFinish(context.Background(), tx, "A", due) })
		refused <- err
		return err
	})
	<-began
	clock.step(31 * time.Second)
	startRunner(t, pool, timers.Config{Owner: "B", Clock: clock.time, Poll: 10 * time.Millisecond}, recordFirings(pool, "B"))
	eventually(t, "B has fired the timer", func() bool { return count(t, pool, "fired") == 1 })
	close(thaw)
	if err := <-refused; !timers.IsLost(err) {
		t.Errorf("A commits: got %v, want a lost timer", err)
	}
	if by := queryValue[string](t, pool, `SELECT string_agg(runner, ',') FROM fired`); by != "B" {
		t.Errorf("got effects by %s, want only by B", by)
	}
}

// A runner releases its timers at shutdown, so another runner can claim them at once.
func TestShutdownReleasesTimers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := newPool(t)
	execute(t, pool, createFiredSQL)
	set(t, pool, nil, timers.Setting{Name: "held", After: time.Minute}, timers.Setting{Name: "slow"})
	before := queryValue[time.Time](t, pool, `SELECT visible_at FROM daybook.timers WHERE name = 'held'`)
	r := startRunner(t, pool, timers.Config{Lease: 5 * time.Minute, Ahead: 2 * time.Minute}, func(ctx context.Context, _ []timers.Timer) error {
		<-ctx.Done()
		return ctx.Err()
	})
	eventually(t, "one timer is held and one is in a call", func() bool { s := r.Status(); return s.Held == 1 && s.Handling == 1 })
	if err := r.stop(); err != nil {
		t.Fatal(err)
	}
	if timers.ShutdownLimit > 2*time.Second {
		t.Errorf("the steps of a shutdown may take %v, want at most 2s", timers.ShutdownLimit)
	}
	if after := queryValue[time.Time](t, pool, `SELECT visible_at FROM daybook.timers WHERE name = 'held'`); !after.Equal(before) {
		t.Errorf("visible at %s, want %s as before the claim", after, before)
	}
	if n := queryValue[int](t, pool, `SELECT count(*) FROM daybook.timers WHERE owner = '' AND attempts = 0`); n != 2 {
		t.Errorf("got %d released timers, want 2", n)
	}
	startRunner(t, pool, timers.Config{}, recordFirings(pool, "B"))
	eventually(t, "the second runner has fired the timer", func() bool { return count(t, pool, "fired") == 1 })
}

// Many timers are due at the same moment. Each fires once, and a timer of another queue does not wait for them.
func TestHerdDoesNotStarveOtherQueue(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t, pgtest.WithMaxConns(8))
	execute(t, pool, createFiredSQL)
	n := max(testscale.N(100_000)/2, 5000)
	if testscale.Factor() >= 1 {
		n = 100_000
	}
	setMany(t, pool, queue, "herd-", n, "'2030-01-01'::timestamptz - interval '10 years'")
	set(t, pool, nil, timers.Setting{Queue: "other", Name: "other"})
	release := make(chan struct{})
	record := recordFirings(pool, "herd")
	for range 2 {
		r := startRunner(t, pool, timers.Config{Workers: 2, Timeout: time.Hour}, func(ctx context.Context, due []timers.Timer) error {
			select {
			case <-release:
			case <-ctx.Done():
			}
			return record(ctx, due)
		})
		eventually(t, "the herd occupies the runner", func() bool { return r.Status().Handling > 0 })
	}
	startRunner(t, pool, timers.Config{Queue: "other", Poll: time.Hour}, recordFirings(pool, "other")) // its first claim must succeed
	livetest.Until(t, pool, "the other queue's timer has fired", `SELECT EXISTS (SELECT FROM fired WHERE name = 'other')`)
	close(release)
	began := time.Now()
	eventually(t, "all timers are finished", func() bool { return !queryValue[bool](t, pool, `SELECT EXISTS (SELECT FROM daybook.timers)`) })
	t.Logf("fired %d timers in %s", n, time.Since(began))
	if all, names := count(t, pool, "fired"), queryValue[int](t, pool, `SELECT count(DISTINCT name) FROM fired`); all != n+1 || names != n+1 {
		t.Errorf("got %d effects of %d timers, want %d of each", all, names, n+1)
	}
}

package scheduler

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"go.uber.org/goleak"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/saga/schedule"
)

// testTimeout bounds every wait. A passing test stays far below it.
const testTimeout = 60 * time.Second

func TestMain(m *testing.M) {
	livetest.RunChild(child)
	goleak.VerifyTestMain(m)
}

// fakeClock is a clock that moves only when the test moves it.
type fakeClock struct {
	mu  sync.Mutex
	now time.Time
}

func (s *fakeClock) time() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.now
}

func (s *fakeClock) set(t time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.now = t
}

func (s *fakeClock) step(d time.Duration) { s.set(s.time().Add(d)) }

// skewed returns a clock that is ahead by d.
func (s *fakeClock) skewed(d time.Duration) func() time.Time {
	return func() time.Time { return s.time().Add(d) }
}

// fixture is a store in its own database, with a fake clock.
type fixture struct {
	t     testing.TB
	pool  *pgxpool.Pool
	clock *fakeClock
}

var epoch = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

func at(d time.Duration) time.Time { return epoch.Add(d) }

func newFixture(t testing.TB) *fixture {
	t.Helper()
	return &fixture{t, pgtest.New(t, pgtest.WithMaxConns(24)), &fakeClock{now: epoch}}
}

// config returns a Config that polls often. Its lease is long, so that clock steps do not expire it.
func (w *fixture) config() Config {
	return Config{Clock: w.clock.time, Poll: 10 * time.Millisecond, Lease: 24 * time.Hour, Refresh: 20 * time.Millisecond}
}

func (w *fixture) runner(cfg Config, jobs ...schedule.Job) *Runner {
	w.t.Helper()
	r, err := NewRunner(w.pool, cfg, jobs...)
	if err != nil {
		w.t.Fatal(err)
	}
	return r
}

// start runs r until stop is called, or the test ends.
func (w *fixture) start(r *Runner) (stop func()) {
	w.t.Helper()
	return livetest.Start(w.t, r.Run)
}

// waitForSchedules waits until the store has n schedules.
func (w *fixture) waitForSchedules(n int) {
	w.t.Helper()
	w.eventually(fmt.Sprint(n, " schedules"), func() bool {
		return queryValue[int](w, `SELECT count(*) FROM daybook.schedules`) == n
	})
}

// waitUntilIdle waits until every due slot has a firing and every firing has ended.
func (w *fixture) waitUntilIdle() {
	w.t.Helper()
	w.eventually("all due firings have ended", func() bool {
		return queryValue[bool](w, `SELECT NOT EXISTS (SELECT FROM daybook.schedules WHERE next_slot <= $1) AND NOT EXISTS (SELECT FROM daybook.schedule_firings WHERE ended_at IS NULL)`, w.clock.time())
	})
}

// slotStates returns a job's slots, oldest first, each as seconds since epoch and its state.
func (w *fixture) slotStates(job string) string {
	w.t.Helper()
	list, err := schedule.History(context.Background(), w.pool, job, schedule.AtMost(10_000))
	if err != nil {
		w.t.Fatal(err)
	}
	slices.Reverse(list)
	var text []string
	for _, r := range list {
		text = append(text, fmt.Sprintf("%g:%s", r.Slot.Sub(epoch).Seconds(), r.State))
	}
	return strings.Join(text, " ")
}

func (w *fixture) eventually(what string, cond func() bool) {
	w.t.Helper()
	livetest.Eventually(w.t, what, cond, func() string { return "the fake clock shows " + w.clock.time().Format(time.TimeOnly) }, w.dumpTables)
}

// dumpTables returns the stored schedules, firings and timers, for failure messages.
func (w *fixture) dumpTables() string {
	return queryValue[string](w, `SELECT concat_ws(E'\n', (SELECT string_agg(s::text, E'\n') FROM daybook.schedules s),
	 (SELECT string_agg(f::text, E'\n') FROM (SELECT * FROM daybook.schedule_firings ORDER BY slot DESC LIMIT 20) f),
	 (SELECT string_agg(t::text, E'\n') FROM (SELECT * FROM daybook.timers ORDER BY queue, name LIMIT 20) t))`)
}

func queryValue[T any](w *fixture, sql string, args ...any) T {
	w.t.Helper()
	return livetest.QueryValue[T](w.t, w.pool, sql, args...)
}

func (w *fixture) exec(sql string, args ...any) {
	w.t.Helper()
	livetest.Exec(w.t, w.pool, sql, args...)
}

// callLog records the calls of jobs.
type callLog struct {
	mu   sync.Mutex
	list []string
}

func (c *callLog) record(f schedule.Firing) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.list = append(c.list, fmt.Sprintf("%s%s@%g#%d", f.Job, f.Tenant, f.Slot.Sub(epoch).Seconds(), f.Attempt))
}

func (c *callLog) all() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.list)
}

func (c *callLog) text() string { return strings.Join(c.all(), " ") }

func (c *callLog) run(_ context.Context, f schedule.Firing) error {
	c.record(f)
	return nil
}

func receive[T any](t testing.TB, what string, c <-chan T) T {
	t.Helper()
	select {
	case v := <-c:
		return v
	case <-time.After(testTimeout):
		t.Fatalf("%s: not within %v", what, testTimeout)
		panic("unreachable")
	}
}

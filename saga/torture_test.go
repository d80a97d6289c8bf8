package saga_test

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/sagamanager"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

const (
	workers            = 3
	meanKillInterval   = time.Second      // mean time between kills
	meanStopInterval   = 4 * time.Second  // mean time between suspensions
	stopDuration       = 3 * tortureLease // a suspended worker loses all its leases
	undisturbedTimeout = 10 * time.Minute // limits an undisturbed run
)

// tortureFixture is a store with worker processes.
type tortureFixture struct {
	t     testing.TB
	pool  *pgxpool.Pool
	store *pgstore.Store
	logs  livetest.LogBuffer
	env   []string // environment of the worker processes

	alive        []*workerProcess
	kills, stops int
	rand         *rand.Rand
	nextKill     time.Time
	nextStop     time.Time
	startup      atomic.Int64 // the nanoseconds that the latest worker took to start
	shares       int          // see ordersAllowed
}

// workerProcess is a worker in a child process.
type workerProcess struct {
	*livetest.Process
	resumeAt time.Time   // if set, the process is suspended until then
	up       atomic.Bool // the process has started working
}

func newTortureFixture(t testing.TB) *tortureFixture {
	t.Helper()
	w := &tortureFixture{t: t, pool: pgtest.New(t), rand: rand.New(rand.NewPCG(1, 2))}
	store := livetest.Store(t, w.pool, pgstore.Config{})
	w.store = store
	if err := sagamanager.Install(t.Context(), w.pool, orderSaga); err != nil {
		t.Fatal(err)
	}
	return w
}

func (w *tortureFixture) spawn(env ...string) *workerProcess {
	w.t.Helper()
	p := new(workerProcess)
	began := time.Now()
	p.Process = livetest.Spawn(w.t, livetest.Child{
		DB: w.pool, Env: slices.Concat(w.env, env),
		OnLine: func(line string) bool {
			if line == readyLine {
				w.startup.Store(int64(time.Since(began)))
				p.up.Store(true)
			}
			_, _ = fmt.Fprintln(&w.logs, line)
			return true
		},
		Input: func(in io.WriteCloser) { w.t.Cleanup(func() { _ = in.Close() }) },
	})
	return p
}

// place appends the orders in the range [from, to).
func (w *tortureFixture) place(from, to, total int) {
	w.t.Helper()
	var writes []eventstore.Write
	for i := from; i < to; i++ {
		e, err := orderEvents.Encode(orderOf(i, total))
		if err != nil {
			w.t.Fatal(err)
		}
		writes = append(writes, eventstore.To(eventstore.NewStreamID("order", keyOf(i)), eventstore.NoStream, e))
	}
	if _, err := w.store.Append(w.t.Context(), writes...); err != nil {
		w.t.Fatal(err)
	}
	w.store.Wake()
}

// orderBatch is the number of orders that are placed at once.
const orderBatch = 25

// processOrders places n orders, with at most half of them in progress at a time, and calls tick until all have ended.
// It returns the elapsed time, and whether they ended within the limit.
func (w *tortureFixture) processOrders(n int, limit time.Duration, tick func()) (took time.Duration, ended bool) {
	w.t.Helper()
	began := time.Now()
	ticker := time.NewTicker(10 * time.Millisecond)
	defer ticker.Stop()
	window := max(orderBatch, n/2)
	for placed, over := 0, 0; over < n; <-ticker.C {
		for may := w.ordersAllowed(n); placed < may && placed-over+orderBatch <= window; {
			next := min(may, placed+orderBatch)
			w.place(placed, next, n)
			placed = next
		}
		tick()
		if took = time.Since(began); took > limit {
			return took, false
		}
		if err := w.pool.QueryRow(w.t.Context(), countEndedSQL).Scan(&over); err != nil {
			w.t.Fatal(err)
		}
	}
	took = time.Since(began)
	// The last replies may still be in flight.
	livetest.Eventually(w.t, "every open command has a reply", func() bool {
		return livetest.QueryValue[int](w.t, w.pool, "SELECT count(*)::int FROM daybook.saga_commands WHERE replied_at IS NULL AND NOT closed") == 0
	})
	return took, true
}

// ordersAllowed returns how many of n orders may be placed so far, which is normally all of them. A small test would
// finish before the first kill, so it releases one share per kill, and the last share only after a suspension.
func (w *tortureFixture) ordersAllowed(n int) int {
	if w.shares == 0 {
		return n
	}
	may := n * min(w.kills+1, w.shares) / w.shares
	if w.stops == 0 {
		may = min(may, n*(w.shares-1)/w.shares)
	}
	return may
}

const countEndedSQL = "SELECT count(*) FROM daybook.sagas WHERE ended_at IS NOT NULL"

// checkAlive fails the test if a worker has exited on its own.
func (w *tortureFixture) checkAlive() {
	w.t.Helper()
	for _, p := range w.alive {
		select {
		case <-p.Done():
			w.t.Fatalf("a worker exited unexpectedly:\n%s", w.logs.String())
		default:
		}
	}
}

func (w *tortureFixture) randomTimeAround(mean time.Duration) time.Time {
	return time.Now().Add(mean/2 + time.Duration(w.rand.Int64N(int64(mean))))
}

// killInterval returns the mean time between kills. In a small test it follows the machine's current speed, because other
// tests run beside it. If a start takes as long as the interval, each new worker dies before it can take over a lease
// and commit.
func (w *tortureFixture) killInterval() time.Duration {
	if w.shares == 0 {
		return meanKillInterval
	}
	return min(max(3*time.Duration(w.startup.Load()), meanKillInterval/2), 2*meanKillInterval)
}

func (w *tortureFixture) stopInterval() time.Duration {
	return w.killInterval() * (meanStopInterval / meanKillInterval)
}

// disturb kills about one worker per second, and occasionally suspends one for longer than its lease. It spares workers
// that are still starting, or else none would make progress on an overloaded machine.
func (w *tortureFixture) disturb() {
	w.t.Helper()
	w.checkAlive()
	now := time.Now()
	var active []int
	for i, p := range w.alive {
		if !p.resumeAt.IsZero() && now.After(p.resumeAt) {
			p.resumeAt = time.Time{}
			p.Resume()
		}
		if p.resumeAt.IsZero() && p.up.Load() {
			active = append(active, i)
		}
	}
	if now.After(w.nextKill) && len(active) > 0 {
		i := active[w.rand.IntN(len(active))]
		w.alive[i].Kill()
		w.alive[i] = w.spawn()
		w.kills++
		active = nil
		w.nextKill = w.randomTimeAround(w.killInterval())
	}
	if now.After(w.nextStop) && len(active) > 1 {
		p := w.alive[active[w.rand.IntN(len(active))]]
		p.Suspend()
		p.resumeAt = now.Add(stopDuration)
		w.stops++
		w.nextStop = w.randomTimeAround(w.stopInterval())
	}
}

// killAll kills the remaining workers.
func (w *tortureFixture) killAll() {
	for _, p := range w.alive {
		p.Kill()
		<-p.Done()
	}
	w.alive = nil
}

// awaitWorkers waits until every consumer has an owner, so that measurements exclude the startup.
func (w *tortureFixture) awaitWorkers() {
	w.t.Helper()
	livetest.Eventually(w.t, "every consumer has an owner", func() bool {
		return livetest.QueryValue[int](w.t, w.pool, "SELECT count(*)::int FROM daybook.segments WHERE owner <> ''") == 3
	})
}

// verify fails the test if the audit finds violations. It returns the duration of the slowest order.
func (w *tortureFixture) verify(n int) time.Duration {
	w.t.Helper()
	faults, slowest, err := w.audit(w.t.Context(), n)
	if err != nil {
		w.t.Fatal(err)
	}
	if len(faults) > 0 {
		w.t.Errorf("%d violations:\n%s", len(faults), strings.Join(faults[:min(len(faults), 20)], "\n"))
	}
	if logs := w.logs.String(); strings.Contains(logs, "deadlock") {
		w.t.Errorf("a worker logged a deadlock:\n%s", logs)
	}
	return slowest
}

// maxSlowdown is how much slower a disturbed run may be than an undisturbed one. The baseline is at least twenty
// leases, because a saga passes between workers twenty times, and may wait for a lease each time.
const (
	maxSlowdown = 10
	minBaseline = 20 * tortureLease
)

// Ten thousand sagas run while workers are killed every second and sometimes suspended beyond their leases. Each saga
// must end correctly, without duplicate effects, within ten times the undisturbed duration. The lease is half a second,
// so the work of a killed worker is taken over at about the rate of the kills.
func TestTorture(t *testing.T) {
	testscale.Long(t)
	n, shares := testscale.N(10_000), 0
	if testscale.Factor() < 1 { // startup and leases do not scale down, and the run must last long enough to be disturbed
		n, shares = testscale.N(1_500), 12
	}
	run := func(limit time.Duration, shares int, tick func(*tortureFixture)) (w *tortureFixture, took, slowest time.Duration) {
		t.Helper()
		w = newTortureFixture(t)
		w.shares = shares
		for range workers {
			w.alive = append(w.alive, w.spawn())
		}
		w.awaitWorkers()
		w.nextKill = w.randomTimeAround(w.killInterval())
		w.nextStop = w.randomTimeAround(w.stopInterval())
		took, ended := w.processOrders(n, limit, func() { tick(w) })
		w.killAll()
		if !ended {
			t.Errorf("the orders did not end within %v, after %d kills: %s", limit, w.kills, w.describeUnfinished())
		}
		return w, took, w.verify(n)
	}
	_, baseline, baselineSlowest := run(undisturbedTimeout, 0, (*tortureFixture).checkAlive)
	if t.Failed() {
		return
	}
	w, took, slowest := run(maxSlowdown*max(baseline, minBaseline), shares, (*tortureFixture).disturb)
	t.Logf("%d sagas: undisturbed in %v, the slowest in %v; with %d kills and %d stops in %v (%.1f times), the slowest in %v (%.1f times)", n,
		baseline.Round(time.Millisecond), baselineSlowest.Round(time.Millisecond), w.kills, w.stops, took.Round(time.Millisecond), float64(took)/float64(baseline),
		slowest.Round(time.Millisecond), float64(slowest)/float64(baselineSlowest))
	if slowest > maxSlowdown*max(baselineSlowest, minBaseline) {
		t.Errorf("the slowest saga took %v, too long compared with %v undisturbed", slowest, baselineSlowest)
	}
	if want := int(took / (4 * meanKillInterval)); w.kills < max(shares-1, want) || w.stops == 0 {
		t.Errorf("only %d kills and %d stops in %v", w.kills, w.stops, took)
	}
}

// describeUnfinished describes some unfinished instances with their open commands, the leases and the crash notes, for
// failure messages.
func (w *tortureFixture) describeUnfinished() string {
	rows, err := w.pool.Query(context.Background(), `
(SELECT format('%s is %s %s and waits for %s since %s: %s', key, state, stuck, awaits, now() - changed_at, ARRAY(
          SELECT (c.command, c.step, c.state, o.state, o.code, o.reason) FROM daybook.saga_commands c LEFT JOIN daybook.operations o ON o.id = c.command
           WHERE (c.saga, c.key, c.run) = (s.saga, s.key, s.run) AND c.replied_at IS NULL))
   FROM daybook.sagas s WHERE ended_at IS NULL ORDER BY changed_at LIMIT 10)
UNION ALL SELECT format('%s is at %s since %s, after %s restarts', consumer, floor, now() - committed_at, restarts) FROM daybook.segments
UNION ALL (SELECT format('%s has a note with %s deaths', consumer, deaths) FROM daybook.suspects ORDER BY deaths DESC LIMIT 10)`)
	if err != nil {
		return err.Error()
	}
	all, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return err.Error()
	}
	return strings.Join(all, "\n")
}

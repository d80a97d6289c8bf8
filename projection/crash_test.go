package projection

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// load appends events to a few streams and tracks the expected rows.
type load struct {
	w    *fixture
	n    int64
	want map[string]count
	all  []int64
}

func (l *load) append(n int) (token eventstore.Token) {
	l.w.t.Helper()
	if l.want == nil {
		l.want = map[string]count{}
	}
	for range n {
		l.n++
		id := fmt.Sprint("s", l.n%5)
		token = l.w.append(id, added{l.n})
		c := l.want[id]
		l.want[id] = count{c.Sum + l.n, c.Events + 1, c.Last + 1}
		l.all = append(l.all, l.n)
	}
	return token
}

func (l *load) check() {
	l.w.t.Helper()
	if diff := cmp.Diff(l.want, rowsOf(l.w, crashView)); diff != "" {
		l.w.t.Errorf("view: %s", diff)
	}
}

func (l *load) checkLog() {
	l.w.t.Helper()
	if diff := cmp.Diff(l.all, loggedValues(l.w, "crash_log")); diff != "" {
		l.w.t.Errorf("handlers: %s", diff)
	}
}

// Every event is applied exactly once when the process is killed repeatedly at each crash point.
func TestKilledAtEveryCrashPoint(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newFixture(t, crashView, crashHandlers)
	l := &load{w: w}
	for _, role := range []string{"view", "handlers"} {
		for _, point := range []string{"taken", "applied", "committed"} {
			for visit := range killsPerPoint() {
				n := visit + 1
				if point == "taken" {
					n = 1
				}
				t.Logf("%s, %s, visit %d", role, point, n)
				l.append(20)
				w.spawn(t, role, fmt.Sprintf("%s:%d:kill", point, n), "300ms 7").Wait()
			}
		}
		token := l.append(5)
		last := w.spawn(t, role, "", "300ms 7")
		if role == "view" {
			w.wait(token, crashView)
			l.check()
		} else {
			w.wait(token, crashHandlers)
			l.checkLog()
		}
		last.Kill()
	}
}

// Every event is applied exactly once when the process is killed at random times.
func TestKilledAtRandom(t *testing.T) {
	t.Parallel()
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, 1))
	w := newFixture(t, crashView, crashHandlers)
	l := &load{w: w}
	var token eventstore.Token
	for range rounds(100) {
		p := w.spawn(t, "handlers", "", "200ms 3")
		p.WaitForLine("running")
		token = l.append(10)
		<-time.After(time.Duration(random.IntN(60)) * time.Millisecond)
		p.Kill()
		p.Wait()
	}
	w.start(w.runner(Config{Lease: 200 * time.Millisecond}, crashHandlers))
	w.wait(token, crashHandlers)
	l.checkLog()
}

// One of two runners is frozen in the middle of a batch beyond its lease. The other takes over when the lease expires,
// and the frozen runner writes nothing when it resumes.
func TestFrozenOwnerCannotCommit(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const lease = 3 * time.Second
	for _, role := range []string{"view", "handlers"} {
		t.Run(role, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t, crashView, crashHandlers)
			l := &load{w: w}
			l.append(20)
			frozen := w.spawn(t, role, "applied:2:stop", lease.String()+" 7")
			frozen.WaitForLine("at applied")
			livetest.WantLeasesEndWithin(t, w.pool, lease)
			var def Definition = crashView
			if role == "handlers" {
				def = crashHandlers
			}
			w.start(w.runner(Config{Lease: lease}, def))
			token := l.append(5)
			w.wait(token, def)
			epoch := queryValue[int64](w, "SELECT epoch FROM daybook.segments WHERE consumer = $1", def.ConsumerRef().Name)
			frozen.Resume()
			frozen.WaitForLine("awake")
			if got := frozen.WaitForLine(batchLine); got == batchLine+"<nil>" {
				t.Error("the frozen process committed its batch")
			}
			token = l.append(20)
			w.wait(token, def)
			if role == "view" {
				l.check()
			} else {
				l.checkLog()
			}
			if now := queryValue[int64](w, "SELECT epoch FROM daybook.segments WHERE consumer = $1", def.ConsumerRef().Name); now != epoch {
				t.Errorf("epoch is %d, was %d: the frozen process took over again", now, epoch)
			}
		})
	}
}

// A frozen process resumes before the server has aborted its transaction, and before it notices the takeover. Its batch
// reaches the database, so only the fencing token can reject it.
func TestOvertakenOwnerIsFenced(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const lease = "5m 7" // no lease expires or is renewed during the test
	w := newFixture(t, crashView, crashHandlers)
	l := &load{w: w}
	for role, def := range map[string]Definition{"view": crashView, "handlers": crashHandlers} {
		l.append(20)
		frozen := w.spawn(t, role, "applied:2:stop", lease)
		frozen.WaitForLine("at applied")
		if n := w.exec("UPDATE daybook.segments SET expires_at = '-infinity' WHERE consumer = $1 AND owner <> ''", def.ConsumerRef().Name); n != 1 {
			t.Fatalf("%s: %d leases expired, want 1", role, n)
		}
		w.start(w.runner(Config{}, def))
		w.wait(l.append(5), def)
		frozen.Resume()
		frozen.WaitForLine("awake")
		if got := frozen.WaitForLine(batchLine); !strings.Contains(got, "another owner has taken over") || !strings.Contains(got, "DB002") {
			t.Errorf("%s, %s: want the batch rejected by the fencing token", role, got)
		}
		w.wait(l.append(20), def)
		if role == "view" {
			l.check()
		} else {
			l.checkLog()
		}
	}
}

// Restarting a runner under load never results in two concurrent writers.
func TestRestartsNeverOverlapWriters(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var one sync.Mutex
	p := loggingProjection("restarted", func(ctx context.Context, _ pgx.Tx, _ Event[added]) error {
		if !one.TryLock() {
			return fmt.Errorf("two writers")
		}
		defer one.Unlock()
		select {
		case <-time.After(rand.N(10 * time.Millisecond)):
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	})
	w := newFixture(t, p)
	var token eventstore.Token
	var want []int64
	for i := range int64(50) {
		stop := w.start(w.runner(Config{BatchSize: 3, OnFailure: Stop, Attempts: 1}, p))
		for range 3 {
			token = w.append("s", added{i})
			want = append(want, i)
		}
		stop()
		if owner := queryValue[string](w, "SELECT owner FROM daybook.segments WHERE consumer = 'restarted'"); owner != "" {
			t.Fatalf("the lease is still %q after the stop", owner)
		}
	}
	w.start(w.runner(Config{}, p))
	w.wait(token, p)
	if diff := cmp.Diff(want, loggedValues(w, "restarted")); diff != "" {
		t.Error(diff)
	}
}

// Two runners apply every event exactly once while their database connections are terminated under load.
func TestTerminatedBackends(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newFixture(t, crashView, crashHandlers)
	l := &load{w: w}
	killed := 0
	cfg := w.pool.Config()
	cfg.ConnConfig.RuntimeParams["application_name"] = "victim"
	victims := livetest.Connect(t, cfg)
	for range 2 {
		r, err := NewRunner(victims, w.store.Log(), Config{BatchSize: 5, Lease: time.Second}, crashView, crashHandlers)
		if err != nil {
			t.Fatal(err)
		}
		w.start(r)
	}
	var token eventstore.Token
	for killed < 20 {
		token = l.append(10)
		killed += queryValue[int](w, `SELECT count(pg_terminate_backend(pid))::int FROM pg_stat_activity
		                        WHERE datname = current_database() AND application_name = 'victim'`)
	}
	w.wait(token, crashView, crashHandlers)
	l.check()
	l.checkLog()
}

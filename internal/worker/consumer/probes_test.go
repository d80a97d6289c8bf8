package consumer

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/lease"
)

// probePoints are the points at which the tests freeze a worker or terminate its connections.
var probePoints = []string{lease.ProbeTaken, ProbeApplied, ProbeCommitted, ProbeParked, ProbeRetried, ProbeDrained, ProbeReleased}

// scenario takes a key through all its states. Key a fails at one event, and fails again at a queued event while it
// drains. Key b never fails.
type scenario struct {
	*world
	bad           *valueSet
	a, b          string
	first, second string // the payloads that fail
	at            eventstore.Position
}

// newScenarios returns one scenario for each probe point. They run one after the other in w.
func newScenarios(w *world) (all []*scenario) {
	bad := newValueSet()
	for i := range probePoints {
		sc := &scenario{world: w, bad: bad, a: fmt.Sprint("a", i), b: fmt.Sprint("b", i)}
		sc.first, sc.second = sc.value(sc.a, 1), sc.value(sc.a, 4)
		bad.values[sc.first], bad.values[sc.second] = true, true
		all = append(all, sc)
	}
	w.failOn(bad)
	return all
}

func (*scenario) value(key string, i int) string { return fmt.Sprint(key, ".", i) }

func (sc *scenario) appendEvents() {
	sc.t.Helper()
	for i := range 8 {
		sc.append(sc.a, sc.value(sc.a, i))
		sc.at = sc.append(sc.b, sc.value(sc.b, i))
	}
}

// verify waits for the checkpoint, and checks the applied events, the dead letters and the redrive items.
func (sc *scenario) verify(point string) {
	sc.t.Helper()
	sc.waitForCheckpoint(sc.at)
	for _, key := range []string{sc.a, sc.b} {
		var want []string
		for i := range 8 {
			want = append(want, sc.value(key, i))
		}
		got := slices.DeleteFunc(sc.appliedValues(), func(v string) bool { return !strings.HasPrefix(v, key+".") })
		if diff := cmp.Diff(want, got); diff != "" {
			sc.t.Errorf("%s, key %s: %s", point, key, diff)
		}
	}
	if n := queryValue[int](sc.world, "SELECT count(*)::int FROM daybook.letters WHERE state <> 'applied' OR attempts <> 1"); n != 0 {
		sc.t.Errorf("%s: got %d dead letters that are not applied after one failure, want 0", point, n)
	}
	if n := queryValue[int](sc.world, "SELECT count(*)::int FROM daybook.redrive_items WHERE state NOT IN ('succeeded', 'skipped')"); n != 0 {
		sc.t.Errorf("%s: got %d redrive items that are neither succeeded nor skipped, want 0", point, n)
	}
}

// fixAndRedrive fixes and redrives both failures in turn, and waits until the key is released.
func (sc *scenario) fixAndRedrive() {
	sc.t.Helper()
	for _, v := range []string{sc.first, sc.second} {
		sc.eventually(v+" is parked", func() bool { return sc.keyState(sc.a) == "parked" && sc.bad.lookups(v) > 0 })
		sc.bad.remove(v)
		sc.startRedrive(0, 0, 1, "true")
	}
	sc.waitForKeyState(sc.a, "")
}

// dropLateRenewals keeps a lease expired after [world.expireFrozenLease], until it changes hands. A probe freezes only
// the work of an owner, which would go on renewing.
func (w *world) dropLateRenewals() {
	w.exec(`
CREATE FUNCTION keep_expired() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.expires_at := OLD.expires_at; RETURN NEW; END $$;
CREATE TRIGGER keep_expired BEFORE UPDATE ON daybook.segments FOR EACH ROW
  WHEN (OLD.expires_at = '-infinity' AND NEW.owner = OLD.owner AND NEW.epoch = OLD.epoch) EXECUTE FUNCTION keep_expired()`)
}

func (w *world) expireFrozenLease() {
	w.exec("UPDATE daybook.segments SET expires_at = '-infinity' WHERE owner <> ''")
}

// An owner freezes at a probe point while another takes over. It must do no harm when it resumes.
func TestFrozenAtEveryProbePoint(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, visit := range []int64{1, 2} {
		t.Run(fmt.Sprint("visit ", visit), func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.dropLateRenewals()
			for i, sc := range newScenarios(w) {
				point := probePoints[i]
				t.Log(point)
				sc.appendEvents()
				var visits atomic.Int64
				frozen, thaw := make(chan struct{}), make(chan struct{})
				stop := w.run(w.worker(Config{Classify: permanent, BatchSize: 3, Lease: time.Minute, Probe: func(p string) {
					if p == point && visits.Add(1) == visit {
						close(frozen)
						<-thaw
					}
				}}))
				stopOther := func() {}
				fixed := make(chan struct{})
				go func() {
					defer close(fixed)
					sc.fixAndRedrive()
				}()
				select {
				case <-frozen:
					w.expireFrozenLease()
					stopOther = w.run(w.worker(Config{Classify: permanent, BatchSize: 3, Lease: time.Minute}))
					<-fixed
				case <-fixed: // the worker did not reach the point often enough to freeze
				}
				close(thaw)
				w.waitForCheckpoint(sc.at)
				stop()
				sc.verify(point)
				stopOther()
			}
		})
	}
}

// All connections of the worker are terminated at a probe point.
func TestTerminatedAtEveryProbePoint(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t)
	all := newScenarios(w)
	cfg := w.pool.Config()
	cfg.ConnConfig.RuntimeParams["application_name"] = "victim"
	victim := &world{t: t, pool: livetest.Connect(t, cfg), store: w.store, handle: w.handle}
	for i, sc := range all {
		point := probePoints[i]
		t.Log(point)
		sc.appendEvents()
		var visits atomic.Int64
		stop := victim.run(victim.worker(Config{Classify: permanent, BatchSize: 3, Probe: func(p string) {
			if p == point && visits.Add(1) <= 3 {
				terminate(w.pool)
			}
		}}))
		sc.fixAndRedrive()
		sc.verify(point)
		stop()
		if visits.Load() == 0 {
			t.Errorf("probe point %s was never reached", point)
		}
	}
}

func terminate(pool *pgxpool.Pool) {
	rows, err := pool.Query(context.Background(), `SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity
	    WHERE datname = current_database() AND application_name = 'victim'`)
	if err == nil {
		rows.Close()
	}
}

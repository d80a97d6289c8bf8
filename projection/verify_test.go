package projection

import (
	"context"
	"fmt"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/projection/admin"
)

// checks runs the checks of one view directly, without waiting for a runner's poll.
type checks struct {
	*fixture
	worker viewcheck.Worker
}

func checksOf[K comparable, S any](w *fixture, v View[K, S]) *checks {
	c, err := v.compile()
	livetest.Check(w.t, err)
	pool, err := service.Open(w.pool, w.pool.Config(), service.MinConns)
	livetest.Check(w.t, err)
	w.t.Cleanup(pool.Close)
	builds, err := versions.List(w.t.Context(), w.pool, "daybook", v.Name)
	livetest.Check(w.t, err)
	b, _ := versions.Find(builds, v.Version)
	return &checks{w, c.checker(pool, w.store.Log(), b)}
}

func (c *checks) run(key *string) (state viewcheck.State) {
	c.t.Helper()
	ctx := c.t.Context()
	request, err := viewcheck.Submit(ctx, c.pool, c.worker.Build.Ref, key)
	livetest.Check(c.t, err)
	livetest.Eventually(c.t, "the check ends", func() bool { // a runner may have taken it
		livetest.Check(c.t, c.worker.Serve(ctx))
		state, err = request.State(ctx, c.pool)
		livetest.Check(c.t, err)
		return state.Report != nil || state.Error != ""
	})
	return state
}

func (c *checks) want(differences string) []viewcheck.Difference {
	c.t.Helper()
	s := c.run(nil)
	if s.Error != "" || fmt.Sprint(s.Report.Differences) != "["+differences+"]" {
		c.t.Fatalf("report %+v, error %q; want [%s]", s.Report, s.Error, differences)
	}
	return s.Report.Differences
}

func (c *checks) repair(key string) {
	c.t.Helper()
	if s := c.run(&key); s.Error != "" {
		c.t.Fatal(s.Error)
	}
}

// centsPerKey fills a view with n rows of 100 cents.
func centsPerKey(t *testing.T, n int) (*fixture, View[string, int64]) {
	v := View[string, int64]{Name: "cents", Version: 1, Events: testEvents, Folds: []Fold[string, int64]{
		OnEach(func(e Event[listed]) []string { return e.Payload.Keys }, func(_ string, cents int64, _ Event[listed]) int64 { return cents + 100 }),
	}}
	w := newFixture(t)
	for next := 0; next < n; {
		var events []any
		for ; next < n && len(events) < 500; next++ {
			events = append(events, listed{[]string{fmt.Sprint(next)}})
		}
		w.append(fmt.Sprint(next), events...)
	}
	w.install(v)
	stop := w.start(w.runner(Config{}, v))
	livetest.Check(t, admin.New(w.pool, "").Wait(t.Context(), v.Name, nil))
	stop()
	return w, v
}

func TestVerifyFindsOneWrongCentInAMillionRows(t *testing.T) {
	t.Parallel()
	testscale.Long(t)
	n := testscale.N(1_000_000)
	w, v := centsPerKey(t, n)
	key := fmt.Sprint(n / 3)
	w.exec("UPDATE readmodels.cents_v1 SET value = 101 WHERE key = $1", key)
	w.start(w.runner(Config{}, v))

	ops := admin.New(w.pool, "")
	var last admin.Status
	got, err := ops.Verify(t.Context(), "cents", func(s admin.Status) { last = s })
	want := admin.Report{Position: int64(n), Rows: int64(n), Different: 1, Differences: []admin.Difference{{Key: key, Kind: "changed", Columns: []string{"value"}}}}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, %v; want %+v", got, err, want)
	}
	if last.Applied != want.Position || last.Head != want.Position || last.Rate <= 0 {
		t.Errorf("got last progress %+v, want it complete with a rate", last)
	}
	livetest.Check(t, ops.Repair(t.Context(), "cents", key))
	if right := queryValue[int](w, "SELECT count(*) FROM readmodels.cents WHERE value = 100"); right != n {
		t.Errorf("%d of %d rows are right after the repair", right, n)
	}
	if left := queryValue[int](w, "SELECT count(*) FROM daybook.projection_checks"); left != 1 {
		t.Errorf("got %d remaining requests, want only the verification that found the difference", left)
	}
}

func TestVerifyInSeveralPassesCountsEachKeyOnce(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w, v := centsPerKey(t, 1200)
	c := checksOf(w, v)
	passes, newRows := 0, c.worker.NewRows
	c.worker.Memory, c.worker.NewRows = 40_000, func() viewcheck.Rows { passes++; return newRows() }
	c.want("")
	w.exec("DELETE FROM readmodels.cents_v1; INSERT INTO readmodels.cents_v1 VALUES ('stray', 1)")
	passes = 0
	if r := c.run(nil).Report; r.Different != 1201 || len(r.Differences) != 1000 || passes < 3 {
		t.Errorf("got %d differences, %d listed, in %d passes; want 1201, 1000 and at least 3", r.Different, len(r.Differences), passes)
	}
}

func TestVerifyAndRepairUnderLoad(t *testing.T) {
	t.Parallel()
	testscale.Long(t)
	for name, segments := range map[string]int{"inline": 0, "one segment": 1, "three segments": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v := counts("loaded")
			v.Inline, v.Segments = segments == 0, segments
			w := newFixture(t, v)
			if v.Inline {
				var cfg pgstore.Config
				cfg.Inline = ForStore(v)
				w.store = livetest.Store(t, w.pool, cfg)
			} else {
				w.start(w.runner(Config{BatchSize: 3}, v))
			}
			c := checksOf(w, v)
			underLoad := func(f func()) {
				var writers errgroup.Group
				var done atomic.Bool
				defer func() { done.Store(true); livetest.Check(t, writers.Wait()) }()
				for range 2 {
					writers.Go(func() (err error) {
						for i := 0; i < 2000 && !done.Load() && err == nil; i++ {
							_, err = w.store.Append(t.Context(), eventstore.To(stream(fmt.Sprint(i%7)), eventstore.AnyVersion, encode(t, added{1})...))
						}
						return err
					})
				}
				w.wait(w.append("0", added{1}), v)
				f()
			}
			for range rounds(20) {
				underLoad(func() {
					for range 10 {
						c.want("")
					}
				})
				w.wait(w.append("0", added{1}), v) // a batch in flight would overwrite the fault
				w.exec("UPDATE readmodels.loaded_v1 SET sum = sum + 1 WHERE key = '0'")
				underLoad(func() {
					c.want("{0 changed [sum]}")
					c.repair("0")
					w.wait(w.append("0", added{1}), v)
					c.want("")
				})
			}
		})
	}
}

func TestRepairTakesTheKeysThatVerifyReports(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type key struct {
		Name string
		Day  time.Time
		N    uint64
		ID   uuid.UUID
	}
	type state struct {
		X    map[string]float64
		Note *string
		Raw  []byte
	}
	v := View[key, state]{Name: "typed", Version: 1, Events: testEvents, Gone: func(s state) bool { return s.X["n"] < 0 }, Folds: []Fold[key, state]{
		On(func(e Event[added]) key {
			return key{e.Stream.ID, time.Unix(0, 1500).In(time.FixedZone("", 3600)), 1 << 63, uuid.Max}
		},
			func(s state, e Event[added]) state {
				return state{X: map[string]float64{"n": s.X["n"] + float64(e.Payload.N), "big": 1e21}}
			}),
	}}
	w := newFixture(t, v)
	w.start(w.runner(Config{}, v))
	w.append(`a"'`, added{1})
	w.append("b", added{2})
	w.wait(w.append("c", added{1}, added{-5}), v)
	c, before := checksOf(w, v), rowsOf(w, v)
	c.want("")

	w.exec(`UPDATE readmodels.typed_v1 SET name = 'c' WHERE name = 'b'; UPDATE readmodels.typed_v1 SET x = '"undecodable"', note = ''`)
	rest := `"1970-01-01T00:00:00.000001+00:00", 9223372036854775808, "` + uuid.Max.String() + `"`
	for _, d := range c.want(fmt.Sprintf(`{["a\"'", %[1]s] changed [x note]} {["b", %[1]s] missing []} {["c", %[1]s] extra []}`, rest)) {
		c.repair(d.Key)
	}
	for _, bad := range []string{"b", `["b"]`, `["b", "noon", 1, 1]`} {
		if s := c.run(&bad); !strings.Contains(s.Error, "JSON array") {
			t.Errorf("key %s: got %+v, want an error that asks for a JSON array", bad, s)
		}
	}
	if after := rowsOf(w, v); !reflect.DeepEqual(after, before) {
		t.Errorf("repaired rows: %v, want %v", after, before)
	}
}

func TestChecksOmitBlockedAndDiscardedEvents(t *testing.T) {
	t.Parallel()
	testscale.Long(t)
	v := counts("blocked")
	v.Folds[1] = On(ByStream, func(count, Event[removed]) count { panic("faulty fold") })
	w := newFixture(t, v)
	w.append("a", added{1})
	w.append("a", removed{1}, added{10})
	stop := w.start(w.runner(Config{Attempts: 1}, v))
	livetest.Until(t, w.pool, "the key is parked", "SELECT min(floor) = 3 FROM daybook.segments")
	c := checksOf(w, v)
	c.repair("a")
	c.want("")

	letters, err := letteradmin.New(w.pool, deadletter.Config{})
	livetest.Check(t, err)
	_, err = letters.Discard(t.Context(), deadletter.Sequence("blocked", 1, "", "test-a"), deadletter.Options{Actor: "test", Reason: "faulty"})
	livetest.Check(t, err)
	livetest.Until(t, w.pool, "the key continues", "SELECT sum = 11 FROM readmodels.blocked")
	c.want("")

	v.Folds[0] = On(ByStream, func(count, Event[added]) count { panic("faulty fold") })
	c = checksOf(w, v)
	stop()
	if s := c.run(nil); !strings.Contains(s.Error, "position 1") {
		t.Errorf("with a failing fold: got %+v, want an error that names position 1", s)
	}
}

func TestChecksOmitQueuedInlineEvents(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := counts("queued")
	v.Inline = true
	w := newFixture(t)
	w.append("a", added{1})
	w.install(v)
	w.append("a", added{10}) // this store lacks the view
	c := checksOf(w, v)
	c.want("")
	c.repair("a")
	w.start(w.runner(Config{}, v))
	livetest.Until(t, w.pool, "the queued event is applied once", "SELECT sum = 11 AND NOT EXISTS (SELECT FROM daybook.projection_pending) FROM readmodels.queued")
	c.want("")
}

func TestAnInterruptedCheckIsTakenOver(t *testing.T) {
	t.Parallel()
	w, v := centsPerKey(t, 3)
	request, err := viewcheck.Submit(t.Context(), w.pool, registry.Ref(v.ConsumerRef()), nil)
	livetest.Check(t, err)
	second := checksOf(w, v).worker
	first := second
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	first.NewRows = func() viewcheck.Rows { interrupt(); return second.NewRows() }
	livetest.Check(t, first.Serve(ctx))

	w.exec("UPDATE daybook.projection_checks SET expires_at = '-infinity'")
	livetest.Check(t, second.Serve(t.Context()))
	if s, err := request.State(t.Context(), w.pool); err != nil || s.Report == nil || s.Report.Rows != 3 || s.Report.Different != 0 {
		t.Errorf("got %+v, %v; want a report of 3 correct rows", s, err)
	}
}

func TestRepairRejectsABatchThatLoadedTheWrongRow(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	loaded, announce := context.WithCancel(t.Context())
	repaired, proceed := context.WithCancel(t.Context())
	defer announce()
	defer proceed()
	v := counts("raced")
	v.Folds[1] = On(ByStream, func(c count, e Event[removed]) count {
		announce()
		<-repaired.Done()
		return c.removed(e)
	})
	w := newFixture(t, v)
	w.start(w.runner(Config{}, v))
	w.wait(w.append("a", added{10}), v)
	w.exec("UPDATE readmodels.raced_v1 SET sum = 99")
	token := w.append("a", removed{1})
	<-loaded.Done()
	limited := livetest.RuntimeRole(t, w.pool, "daybook", "GRANT USAGE ON SCHEMA readmodels", "GRANT SELECT, INSERT, UPDATE, DELETE ON readmodels.raced_v1")
	checksOf(&fixture{t, limited, w.store}, v).repair("a")
	proceed()
	if w.wait(token, v); rowsOf(w, v)["a"].Sum != 9 {
		t.Errorf("got %v, want the sum 9", rowsOf(w, v))
	}
}

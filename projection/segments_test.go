package projection

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// storedBuild returns the stored state of a definition's version.
func (w *fixture) storedBuild(d Named) versions.Build {
	w.t.Helper()
	builds, err := versions.List(w.t.Context(), w.pool, "daybook", d.ConsumerRef().Name)
	livetest.Check(w.t, err)
	b, _ := versions.Find(builds, d.ConsumerRef().Version)
	return b
}

// untilSwitched waits until d is active and no rebuild is pending.
func (w *fixture) untilSwitched(d Named) {
	w.t.Helper()
	livetest.Eventually(w.t, "the switch", func() bool {
		return queryValue[bool](w, `SELECT bool_or(version = $2 AND role = 'active') AND min(version) > 0
			FROM daybook.projection_versions WHERE consumer = $1`, d.ConsumerRef().Name, d.ConsumerRef().Version)
	}, func() string { return fmt.Sprintf("%#v", w.storedBuild(d)) })
}

func TestSegmentsAreBalancedBetweenRunners(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	view := counts("spread")
	view.Segments = 6
	f := newTopicFixture(t, view).traffic()
	var stops []func()
	for _, step := range []struct{ runners, most int }{{1, 6}, {2, 3}, {4, 2}, {6, 1}, {8, 1}, {2, 3}} {
		for len(stops) < step.runners {
			stops = append(stops, f.start(f.runner(Config{Lease: 2 * time.Second}, view)))
		}
		for ; len(stops) > step.runners; stops = stops[1:] {
			stops[0]()
		}
		f.append(30)
		livetest.Until(t, f.pool, fmt.Sprint(step), `
SELECT coalesce(sum(n) = 6 AND max(n) = $2 AND count(*) = least($1::int, 6), false) AND (SELECT count(*) FROM daybook.members) = $1
  FROM (SELECT count(*) AS n FROM daybook.segments WHERE owner <> '' AND expires_at > now() GROUP BY owner) s`, step.runners, step.most)
		f.wait(f.token, view)
		f.checkRows(view)
	}
}

func TestSegmentsOfADeadProcessAreTakenOver(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	view := counts("orphaned")
	view.Segments = 6
	f := newTopicFixture(t, view).traffic()
	f.append(30)
	f.exec("INSERT INTO daybook.members VALUES ('orphaned', 1, 'dead', now() + interval '500 ms')")
	f.exec("UPDATE daybook.segments SET owner = 'dead', expires_at = now() + interval '500 ms'")
	f.start(f.runner(Config{}, view))
	f.wait(f.token, view)
	f.checkRows(view)
}

func TestSegmentCountChangesUnderLoadWithoutReplay(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	view, handler := counts("resized"), strictProjection("resized_handler")
	f := newTopicFixture(t, view, handler).traffic()
	f.exec("INSERT INTO readmodels.resized_v1 VALUES ('lost in a rebuild', 1, 1, 1)")
	f.rows["lost in a rebuild"] = count{1, 1, 1}
	for range 2 {
		f.start(f.runner(Config{Lease: 2 * time.Second, BatchSize: 3}, view, handler))
	}
	for _, n := range []int{6, 4, 1, 3} {
		f.append(40)
		view.Segments, handler.Segments = n, n
		installed := make(chan error, 1)
		go func() { installed <- Install(t.Context(), f.pool, view, handler) }()
		f.append(40)
		livetest.Check(t, <-installed)
		f.append(20)
		f.awaitAndCheck(handler, view)
		if v, h := f.storedBuild(view).Segments, f.storedBuild(handler).Segments; v != n || h != n {
			t.Fatalf("%d and %d segments, want %d", v, h, n)
		}
	}
}

func TestSegmentCountKeepsUnevenCheckpoints(t *testing.T) {
	t.Parallel()
	view := counts("uneven")
	view.Segments = 6
	w := newFixture(t, view)
	w.exec("UPDATE daybook.segments SET floor = segment * 37 % 11, epoch = segment")
	ref := registry.Ref(view.ConsumerRef())
	want, err := registry.Progress(t.Context(), w.pool, ref)
	livetest.Check(t, err)
	for _, view.Segments = range []int{4, 1, len(want) + 1, 5} {
		epoch := queryValue[int64](w, "SELECT max(epoch) FROM daybook.segments")
		w.install(view)
		if got, err := registry.Progress(t.Context(), w.pool, ref); err != nil || !slices.Equal(got, want) {
			t.Errorf("%d segments: checkpoints %v (%v), want %v", view.Segments, got, err, want)
		}
		if queryValue[bool](w, "SELECT min(epoch) <= $1 FROM daybook.segments", epoch) {
			t.Errorf("%d segments: an earlier owner could still commit", view.Segments)
		}
		if got := queryValue[bool](w, "SELECT min(segment) = 0 FROM daybook.segments"); got != (view.Segments == 1) {
			t.Errorf("%d segments: segment 0 exists = %v, want true only for one segment", view.Segments, got)
		}
	}
}

// trails returns a view that records the order in which each key received its events.
func trails(name string) View[string, []int64] {
	return View[string, []int64]{Name: name, Version: 1, Events: testEvents, Segments: 6, Folds: []Fold[string, []int64]{
		On(func(e Event[listed]) string { return e.Payload.Keys[0] },
			func(trail []int64, e Event[listed]) []int64 { return append(trail, e.Position.Ordinal()) }),
	}}
}

func TestSegmentedViewChecksItsKeys(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type write struct{ stream, partitionKey, key string }
	for name, c := range map[string]struct {
		writes   []write
		segments int
	}{
		"stream ID":      {[]write{{"1", "tenant-1", "1"}, {"2", "tenant-1", "2"}, {"3", "tenant-9", "3"}}, 6},
		"partition key":  {[]write{{"1", "", "1"}, {"item", "test-1", "1"}, {"2", "", "2"}}, 6},
		"one shared row": {[]write{{"a", "", "total"}, {"b", "", "total"}, {"c", "", "total"}}, 1},
		"two prefixes":   {[]write{{"a", "order-1", "1"}, {"b", "item-1", "1"}}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			view := trails("keyed")
			w := newFixture(t, view)
			r := w.runner(Config{}, view)
			w.start(r)
			for _, x := range c.writes {
				to := eventstore.To(stream(x.stream), eventstore.AnyVersion, encode(t, listed{[]string{x.key}})...)
				to.PartitionKey = x.partitionKey
				result, err := w.store.Append(t.Context(), to)
				livetest.Check(t, err)
				w.wait(result.Token, view)
			}
			w.untilSwitched(view)
			w.install(view) // does not split it again
			events := 0
			for _, trail := range rowsOf(w, view) {
				events += len(trail)
			}
			if got := w.storedBuild(view).Segments; got != c.segments || events != len(c.writes) {
				t.Errorf("%d segments and %d events, want %d and %d", got, events, c.segments, len(c.writes))
			}
			livetest.Eventually(t, "Health reports whether the key crosses partitions", func() bool {
				return strings.Contains(r.Health(t.Context()).Parts[0].Reason, "crosses partitions") == (c.segments == 1)
			})
		})
	}
}

// One segment has already applied a later event to row a when another segment finds an earlier event for that row.
func TestLateCrossPartitionKeyRestoresOrder(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, version := range map[string]int{"active": 1, "building": 2} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			view := trails("late")
			w := newFixture(t, view)
			early, late := w.append("b", listed{[]string{"a"}}), w.append("a", listed{[]string{"a"}})
			if queryValue[int](w, `SELECT count(*) FROM daybook.segments WHERE $1 BETWEEN first_partition AND last_partition
				OR $2 BETWEEN first_partition AND last_partition`, early.Marks()[0].Partition, late.Marks()[0].Partition) != 2 {
				t.Fatal("the two streams must be in different segments")
			}
			view.Version = version
			w.install(view)
			w.exec(`UPDATE daybook.segments SET owner = 'slow', expires_at = now() + interval '1 hour'
				WHERE $1 BETWEEN first_partition AND last_partition`, early.Marks()[0].Partition)
			w.start(w.runner(Config{}, view))
			livetest.Until(t, w.pool, "the later event is applied", fmt.Sprintf("SELECT count(*) = 1 FROM readmodels.late_v%d", version))
			w.exec("UPDATE daybook.segments SET owner = '' WHERE owner = 'slow'")
			w.wait(early, view)
			w.untilSwitched(view)
			want := []int64{early.Marks()[0].Position.Ordinal(), late.Marks()[0].Position.Ordinal()}
			if got := rowsOf(w, view)["a"]; !slices.Equal(got, want) {
				t.Errorf("events %v, want %v", got, want)
			}
		})
	}
}

func TestSegmentThatStopsLosesNoEvent(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var fixed atomic.Bool
	p := loggingProjection("stopping", func(_ context.Context, _ pgx.Tx, e Event[added]) error {
		if e.Payload.N == 40 && !fixed.Load() {
			panic("bug")
		}
		return nil
	})
	p.Segments = 5
	f := newTopicFixture(t, p).traffic()
	f.append(150)
	r := f.runner(Config{OnFailure: Stop, Attempts: 1}, p)
	stop := f.start(r)
	f.awaitStopReason(r)
	stop()
	if state := f.storedBuild(p).State; state != "stopped" {
		t.Errorf("got stored state %q, want stopped", state)
	}
	fixed.Store(true)
	f.start(r)
	f.awaitCaughtUp(p.Name)
	if got := sorted(loggedValues(f.fixture, p.Name)); len(got) != 150 || len(slices.Compact(got)) != 150 {
		t.Errorf("applied %v, want each of 150 once", got)
	}
}

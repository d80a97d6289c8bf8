package projection

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection/admin"
)

// fillStreams appends the numbers from 1 to n in log order. Each run of 20 goes to the next of ten streams. Each append is
// whole in itself.
func (w *fixture) fillStreams(n int) (last eventstore.Token) {
	for from := 0; from < n; from += 20 {
		var events []any
		for i := range 20 {
			events = append(events, added{int64(from + i + 1)})
		}
		last = w.append(fmt.Sprint(from/20%10), events...)
	}
	return last
}

func replayed[K comparable, S any](w *fixture, v View[K, S]) map[K]S {
	w.t.Helper()
	rows, err := v.Replay(w.store.ReadAll(w.t.Context(), eventstore.Position{}, eventstore.Filter{}))
	livetest.Check(w.t, err)
	return rows
}

// commitCounter counts the transactions that have applied events.
type commitCounter struct {
	eventstore.NopObserver
	commits atomic.Int64
}

func (o *commitCounter) ObserveBatch(b eventstore.BatchObservation) {
	if b.Err == nil {
		o.commits.Add(1)
	}
}

// The log has 100 batches. Event 2,510 fails, in the stream "5", which has 240 events before the failed append.
func TestPoisonEventKeepsARebuildInBulk(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const events, poison = 4000, 2510
	for _, in := range []string{"fold", "flush"} {
		t.Run(in, func(t *testing.T) {
			t.Parallel()
			view := counts("poisoned")
			w := newFixture(t, view)
			w.fillStreams(events)
			want := replayed(w, view)
			var folds atomic.Int64
			view.Version = 2
			view.Folds[0] = On(ByStream, func(c count, e Event[added]) count {
				if folds.Add(1); e.Payload.N == poison && in == "fold" {
					panic("poison")
				} else if e.Payload.N == poison {
					c.Events = -1_000_000
				}
				return c.added(e)
			})
			w.install(view)
			w.exec("ALTER TABLE readmodels.poisoned_v2 ADD CHECK (events >= 0)")
			var observer commitCounter
			w.start(w.runner(Config{BatchSize: 40, Attempts: 1, Observer: &observer}, view))
			livetest.Until(t, w.pool, "the build reaches the end", "SELECT floor = $1 FROM daybook.segments WHERE version = 2", events)

			for key, row := range want {
				got := queryValue[int64](w, "SELECT events FROM readmodels.poisoned_v2 WHERE key = $1", key)
				if key == "5" {
					row.Events = 240
				}
				if got != row.Events {
					t.Errorf("stream %s has %d events, want %d", key, got, row.Events)
				}
			}
			if got := queryValue[[]int64](w, "SELECT ARRAY[first_position, last_position, queued] FROM daybook.parked"); !cmp.Equal(got, []int64{poison - 9, 3920, 159}) {
				t.Errorf("the blocked key has the first position, last position and queue %v", got)
			}
			if limit := map[string]int64{"fold": 2, "flush": 3}[in] * events; folds.Load() > limit || observer.commits.Load() > 25 {
				t.Errorf("got %d folds and %d commits, want at most %d and 25", folds.Load(), observer.commits.Load(), limit)
			}
		})
	}
}

func TestProgressIncludesEventsThatAreHeldInMemory(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	view := counts("held")
	w := newFixture(t, view)
	w.fillStreams(400)
	want := replayed(w, view)
	gate := make(chan struct{})
	open := sync.OnceFunc(func() { close(gate) })
	defer open()
	view.Version = 2
	view.Folds[0] = On(ByStream, func(c count, e Event[added]) count {
		if e.Payload.N == 301 {
			<-gate
		}
		return c.added(e)
	})
	w.install(view)
	w.start(w.runner(Config{BatchSize: 100, Timeout: waitTimeout}, view))
	var status admin.Status
	livetest.Eventually(t, "the status shows three batches", func() bool {
		all, err := admin.New(w.pool, "").Show(t.Context(), view.Name)
		livetest.Check(t, err)
		status = all[1]
		return status.Folded == 300 && status.Rate > 0 && status.ETA > 0
	}, func() string { return fmt.Sprintf("%+v", status) })
	if checkpoint := livetest.QueryValue[int64](t, w.pool, "SELECT coalesce(min(applied), 0) FROM daybook.checkpoints WHERE version = 2"); status.Applied > checkpoint {
		t.Errorf("Applied is %d, which is beyond the checkpoint %d", status.Applied, checkpoint)
	}
	open()
	w.untilSwitched(view)
	if diff := cmp.Diff(want, rowsOf(w, view)); diff != "" {
		t.Error(diff)
	}
}

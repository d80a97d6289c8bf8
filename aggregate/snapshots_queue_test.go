package aggregate_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/snapshot"
)

// gatedStore is a snapshot store whose saves block until the test releases them.
type gatedStore struct {
	ability.Fake
	snapshot.Store
	arrived chan snapshot.Snapshot
	release chan error

	mu    sync.Mutex
	saved []string
	ctx   context.Context
}

func newGatedStore(s snapshot.Store) *gatedStore {
	return &gatedStore{Store: s, arrived: make(chan snapshot.Snapshot, 100), release: make(chan error)}
}

func (g *gatedStore) Save(ctx context.Context, s snapshot.Snapshot, keep int) error {
	g.arrived <- s
	err := <-g.release
	g.mu.Lock()
	defer g.mu.Unlock()
	g.ctx = ctx
	if err == nil {
		g.saved = append(g.saved, s.Stream.ID)
		err = g.Store.Save(ctx, s, keep)
	}
	return err
}

func withoutLogs(p snapshot.Policy) snapshot.Policy {
	p.Logger = slog.New(slog.NewTextHandler(io.Discard, nil))
	return p
}

// gatedRepository is a repository whose snapshots go to a gatedStore.
type gatedRepository struct {
	*aggregate.Repository[count, event]
	store *memory.Store
	gate  *gatedStore
	w     *spyObserver
}

func newGatedRepository(length int, opts ...aggregate.Option) *gatedRepository {
	q := &gatedRepository{store: memory.New(memory.Config{}), w: &spyObserver{}}
	q.gate = newGatedStore(q.store.Snapshots())
	policy := withoutLogs(snapshot.Every(1))
	policy.Queue = length
	q.Repository = newCounts(q.store, append(opts, aggregate.WithSnapshots(q.gate, policy), aggregate.WithObserver(q.w))...)
	return q
}

func (q *gatedRepository) increment(t *testing.T, ids ...string) {
	t.Helper()
	for _, id := range ids {
		must[aggregate.Result[count]](t)(q.Handle(t.Context(), id, increment(1)))
	}
}

// snapshotVersion returns the version of the newest snapshot of a stream.
func (q *gatedRepository) snapshotVersion(t *testing.T, id string) eventstore.Version {
	t.Helper()
	c := &counter{store: q.store}
	kept, _, err := q.store.Snapshots().Load(t.Context(), eventstore.NewStreamID("count", id), c.fingerprint(), 0)
	if err != nil {
		t.Fatal(err)
	}
	return kept.Version
}

func TestSnapshotQueueIsBoundedAndKeepsNewest(t *testing.T) {
	t.Parallel()
	for _, cacheBytes := range []int{0, 1 << 20} {
		q := newGatedRepository(2, aggregate.WithCache(cacheBytes))
		q.increment(t, "a")
		<-q.gate.arrived // a is being stored
		q.increment(t, "b", "c", "b", "d", "b")
		var dropped []eventstore.SnapshotObservation
		for _, s := range q.w.snapshots() {
			if s.Dropped && s.Bytes > 0 && s.Err == nil && s.Category == "count" {
				dropped = append(dropped, s)
			} else {
				t.Errorf("observed %+v before anything is stored", s)
			}
		}
		if len(dropped) != 1 {
			t.Errorf("%d dropped, want 1", len(dropped))
		}
		short, cancel := context.WithCancel(t.Context())
		cancel()
		if err := q.Snapshots().Drain(short); !errors.Is(err, context.Canceled) {
			t.Errorf("Drain with a canceled context: got %v, want context.Canceled", err)
		}
		close(q.gate.release)
		drain(t, q.Snapshots())
		if want := []string{"a", "b", "c"}; !slices.Equal(q.gate.saved, want) {
			t.Errorf("saved %v, want %v", q.gate.saved, want)
		}
		for id, want := range map[string]eventstore.Version{"a": 1, "b": 3, "c": 1, "d": 0} {
			if got := q.snapshotVersion(t, id); got != want {
				t.Errorf("%s: snapshot at %d, want %d", id, got, want)
			}
		}
		q.increment(t, "d") // the dropped snapshot is due again
		drain(t, q.Snapshots())
		if got := q.snapshotVersion(t, "d"); got != 2 {
			t.Errorf("d: snapshot at %d, want 2", got)
		}
		if n := len(q.w.snapshots()); n != 4 {
			t.Errorf("observed %d stored snapshots, want 4", n)
		}
	}
}

// A queued snapshot counts as taken, so later commands do not encode the state again.
func TestQueuedSnapshotIsNotTakenAgain(t *testing.T) {
	t.Parallel()
	for _, cacheBytes := range []int{0, 1 << 20} {
		store, w := memory.New(memory.Config{}), &spyObserver{}
		gate := newGatedStore(store.Snapshots())
		encoded := 0
		policy := withoutLogs(snapshot.Every(3))
		policy.Codec = &countingCodec{eventstore.Msgpack, &encoded}
		counts := newCounts(store, aggregate.WithSnapshots(gate, policy), aggregate.WithObserver(w), aggregate.WithCache(cacheBytes))
		for range 5 {
			must[aggregate.Result[count]](t)(counts.Handle(t.Context(), "a", increment(1)))
		}
		if encoded != 1 {
			t.Errorf("encoded %d times for 5 events, want once", encoded)
		}
		<-gate.arrived // the running job can no longer be replaced
		must[aggregate.Result[count]](t)(counts.Handle(t.Context(), "a", increment(1)))
		if encoded != 2 {
			t.Errorf("encoded %d times for 6 events, want twice", encoded)
		}
		// After a failed save, the snapshot is still due.
		gate.release <- errTable
		gate.release <- errTable
		drain(t, counts.Snapshots())
		must[aggregate.Result[count]](t)(counts.Handle(t.Context(), "a", increment(1)))
		if encoded != 3 {
			t.Errorf("encoded %d times after failures, want three times", encoded)
		}
		gate.release <- nil
		drain(t, counts.Snapshots())
		must[aggregate.Result[count]](t)(counts.Handle(t.Context(), "a", increment(2)))
		if encoded != 3 {
			t.Errorf("encoded %d times, want 3 because a snapshot was just stored", encoded)
		}
		failed := 0
		for _, s := range w.snapshots() {
			if errors.Is(s.Err, errTable) {
				failed++
			}
		}
		if failed != 2 {
			t.Errorf("%d failures were observed, want 2", failed)
		}
	}
}

type countingCodec struct {
	eventstore.Codec
	marshalled *int
}

func (c *countingCodec) Marshal(v any) ([]byte, error) {
	*c.marshalled++
	return c.Codec.Marshal(v)
}

type traceKey struct{}

// A save ignores the cancellation of its command, but has its own timeout.
func TestSnapshotsOutliveTheirCommand(t *testing.T) {
	t.Parallel()
	q := newGatedRepository(2)
	ctx, cancel := context.WithCancel(context.WithValue(t.Context(), traceKey{}, "trace"))
	must[aggregate.Result[count]](t)(q.Handle(ctx, "a", increment(1)))
	cancel()
	q.gate.release <- nil
	drain(t, q.Snapshots())
	if q.snapshotVersion(t, "a") != 1 {
		t.Error("no snapshot was stored")
	}
	deadline, limited := q.gate.ctx.Deadline()
	if !limited || deadline.After(time.Now().Add(15*time.Second)) || q.gate.ctx.Value(traceKey{}) != "trace" {
		t.Errorf("got deadline %v (set: %v) and value %v, want at most 15 s and the command's value", deadline, limited, q.gate.ctx.Value(traceKey{}))
	}
}

// panicStore panics in Save.
type panicStore struct {
	ability.Fake
	snapshot.Store
}

func (panicStore) Save(context.Context, snapshot.Snapshot, int) error { panic("store panicked") }

type panicObserver struct{ spyObserver }

func (*panicObserver) ObserveSnapshot(eventstore.SnapshotObservation) {
	panic("observer panicked")
}

func TestSnapshotQueueSurvivesPanics(t *testing.T) {
	t.Parallel()
	store := memory.New(memory.Config{})
	for name, opts := range map[string][]aggregate.Option{
		"store":    {aggregate.WithSnapshots(panicStore{Store: store.Snapshots()}, withoutLogs(snapshot.Every(1)))},
		"observer": {aggregate.WithSnapshots(store.Snapshots(), withoutLogs(snapshot.Every(1))), aggregate.WithObserver(&panicObserver{})},
		"codec": {aggregate.WithSnapshots(store.Snapshots(), withoutLogs(snapshot.Policy{
			When: snapshot.Every(1).When, Codec: &panicCodec{eventstore.Msgpack, true}, Revision: 1}))},
		"condition": {aggregate.WithSnapshots(store.Snapshots(), withoutLogs(snapshot.Policy{When: panicCondition{}}))},
	} {
		counts := newCounts(store, opts...)
		for range 3 {
			if _, err := counts.Handle(t.Context(), name, increment(1)); err != nil {
				t.Errorf("panicking %s: got %v, want success", name, err)
			}
			drain(t, counts.Snapshots())
		}
		if loaded := must[aggregate.Loaded[count]](t)(counts.Load(t.Context(), name)); loaded.State.N != 3 {
			t.Errorf("%s: got %+v, want count 3", name, loaded)
		}
	}
}

type panicCondition struct{}

func (panicCondition) Due(snapshot.Facts) bool { panic("condition panicked") }

// Under many concurrent commands the queue drains, and snapshots and cache match a replay.
func TestSnapshotQueueUnderLoad(t *testing.T) {
	t.Parallel()
	store, w := memory.New(memory.Config{}), &spyObserver{}
	policy := withoutLogs(snapshot.Every(2))
	policy.Queue = 3
	counts := newCounts(store, aggregate.WithSnapshots(store.Snapshots(), policy), aggregate.WithObserver(w), aggregate.WithCache(4000))
	var all sync.WaitGroup
	for g := range 8 {
		all.Go(func() {
			for i := range 50 {
				id := string(rune('a' + (g+i)%10))
				if _, err := counts.Handle(context.Background(), id, increment(1+i%3), aggregate.WithRetry(aggregate.Retry{Retries: 1000})); err != nil {
					t.Error(err)
				}
			}
		})
	}
	all.Wait()
	drain(t, counts.Snapshots())
	for i := range 10 {
		id := string(rune('a' + i))
		fast := must[aggregate.Loaded[count]](t)(newCounts(store, aggregate.WithSnapshots(store.Snapshots(), policy)).Load(t.Context(), id))
		slow := must[aggregate.Loaded[count]](t)(counts.Load(t.Context(), id, aggregate.FromEvents()))
		cached := must[aggregate.Loaded[count]](t)(counts.Load(t.Context(), id))
		if fast != slow || cached != slow {
			t.Errorf("%s: got %+v from the snapshot and %+v from the cache, want the replayed %+v", id, fast, cached, slow)
		}
	}
	for _, s := range w.snapshots() {
		if s.Err != nil {
			t.Errorf("got the failed snapshot %+v", s)
		}
	}
}

// A command's policy sees a snapshot that was stored between its load and its commit.
func TestPolicySeesSnapshotStoredDuringCommand(t *testing.T) {
	t.Parallel()
	for _, cacheBytes := range []int{0, 1 << 20} {
		store, w := memory.New(memory.Config{}), &spyObserver{}
		gate := newGatedStore(store.Snapshots())
		counts := newCounts(store, aggregate.WithSnapshots(gate, withoutLogs(snapshot.Every(3))), aggregate.WithCache(cacheBytes), aggregate.WithObserver(w))
		must[aggregate.Result[count]](t)(counts.Handle(t.Context(), "a", increment(3)))
		for i := range 5 {
			must[aggregate.Result[count]](t)(counts.Handle(t.Context(), "a", func(count) ([]event, error) {
				if i == 0 {
					gate.release <- nil
					drain(t, counts.Snapshots())
				}
				return []event{counted{}}, nil
			}))
			if i == 2 { // the next snapshot is due at version 6
				gate.release <- nil
				drain(t, counts.Snapshots())
			}
		}
		if n := countSaved(t, w); n != 2 {
			t.Errorf("cache of %d bytes: got %d snapshots for 8 events, want 2", cacheBytes, n)
		}
		// A later load trusts the store, so a snapshot that another process deleted is due again.
		if err := store.Snapshots().Delete(t.Context(), countStream); err != nil {
			t.Fatal(err)
		}
		if cacheBytes > 0 {
			continue // a cached load does not read snapshots
		}
		close(gate.release)
		must[aggregate.Result[count]](t)(counts.Handle(t.Context(), "a", increment(0)))
		must[aggregate.Result[count]](t)(counts.Handle(t.Context(), "a", increment(1)))
		drain(t, counts.Snapshots())
		if n := countSaved(t, w); n != 1 {
			t.Errorf("got %d snapshots after the deletion, want 1", n)
		}
	}
}

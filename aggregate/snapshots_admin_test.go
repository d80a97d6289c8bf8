package aggregate_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/snapshot"
)

// storeWrongSnapshots executes commands with a buggy Evolve that counts in tens, and stores its snapshots.
func storeWrongSnapshots(t *testing.T, store *memory.Store, id string, commands int) {
	t.Helper()
	typ := aggregate.Define("count", func(s count, _ event) count { s.N += 10; return s }, countedCatalog)
	wrong := aggregate.NewRepository(store, typ, aggregate.WithSnapshots(store.Snapshots(), snapshot.Every(1)))
	for range commands {
		must[aggregate.Result[count]](t)(wrong.Handle(t.Context(), id, increment(1)))
	}
	drain(t, wrong.Snapshots())
}

func TestRebuildEqualsAReplay(t *testing.T) {
	t.Parallel()
	for _, cacheBytes := range []int{0, 1 << 20} {
		store, w := memory.New(memory.Config{}), &spyObserver{}
		storeWrongSnapshots(t, store, "a", 7)
		counts := newCounts(store, aggregate.WithSnapshots(store.Snapshots(), snapshot.Every(100)), aggregate.WithCache(cacheBytes), aggregate.WithObserver(w))
		if loaded := must[aggregate.Loaded[count]](t)(counts.Load(t.Context(), "a")); loaded.State.N != 70 {
			t.Fatalf("before the rebuild: got %+v, want the wrong count 70", loaded)
		}
		if err := counts.Snapshots().Rebuild(t.Context(), "a"); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			fast := must[aggregate.Loaded[count]](t)(counts.Load(t.Context(), "a"))
			l := w.load(t)
			slow := must[aggregate.Loaded[count]](t)(counts.Load(t.Context(), "a", aggregate.FromEvents()))
			if fast != slow || fast.State.N != 7 || l.Events != 0 || !l.Snapshot && !l.Cached {
				t.Errorf("cache of %d bytes: got %+v from load %+v, want the replayed state %+v without folding", cacheBytes, fast, l, slow)
			}
		}
		if err := counts.Snapshots().Rebuild(t.Context(), "missing"); err != nil {
			t.Error(err)
		}
	}
}

func TestDropRemovesOnlySelectedSnapshots(t *testing.T) {
	t.Parallel()
	store, w := memory.New(memory.Config{}), &spyObserver{}
	counts := newCounts(store, aggregate.WithSnapshots(store.Snapshots(), snapshot.Every(1)), aggregate.WithObserver(w))
	shelves := newShelves(store, aggregate.WithSnapshots(store.Snapshots(), snapshot.Every(1)), aggregate.WithObserver(w))
	for _, id := range []string{"a", "b", "c"} {
		must[aggregate.Result[count]](t)(counts.Handle(t.Context(), id, increment(2)))
	}
	must[aggregate.Result[shelf]](t)(shelves.Handle(t.Context(), "a", stock("pen", "ink")))
	drain(t, counts.Snapshots())
	drain(t, shelves.Snapshots())
	wantFolded := func(what string, a, b, shelf int) {
		t.Helper()
		for id, want := range map[string]int{"a": a, "b": b, "c": b} {
			must[aggregate.Loaded[count]](t)(counts.Load(t.Context(), id))
			if l := w.load(t); l.Events != want || l.Snapshot != (want == 0) {
				t.Errorf("%s: %s: %+v, want %d events", what, id, l, want)
			}
		}
		if _, err := shelves.Load(t.Context(), "a"); err != nil {
			t.Error(err)
		}
		if l := w.load(t); l.Events != shelf {
			t.Errorf("%s: the shelf: %+v, want %d events", what, l, shelf)
		}
	}
	wantFolded("before", 0, 0, 0)
	if err := counts.Snapshots().Drop(t.Context(), "a"); err != nil {
		t.Fatal(err)
	}
	wantFolded("dropped one", 2, 0, 0)
	if err := counts.Snapshots().DropAll(t.Context()); err != nil {
		t.Fatal(err)
	}
	wantFolded("dropped all counts", 2, 2, 0)
	must[aggregate.Result[count]](t)(counts.Handle(t.Context(), "a", increment(1)))
	drain(t, counts.Snapshots())
	must[aggregate.Loaded[count]](t)(counts.Load(t.Context(), "a"))
	if l := w.load(t); !l.Snapshot || l.Events != 0 {
		t.Errorf("load after a new command: got %+v, want a new snapshot", l)
	}
}

// A command that loaded a wrong snapshot before a rebuild neither caches nor snapshots its state.
func TestRebuildInvalidatesRunningCommands(t *testing.T) {
	t.Parallel()
	for _, cacheBytes := range []int{0, 1 << 20} {
		for name, repair := range map[string]func(*aggregate.SnapshotKeeper) error{
			"rebuild":  func(k *aggregate.SnapshotKeeper) error { return k.Rebuild(context.Background(), "a") },
			"drop":     func(k *aggregate.SnapshotKeeper) error { return k.Drop(context.Background(), "a") },
			"drop all": func(k *aggregate.SnapshotKeeper) error { return k.DropAll(context.Background()) },
		} {
			store := memory.New(memory.Config{})
			storeWrongSnapshots(t, store, "a", 3)
			counts := newCounts(store, aggregate.WithSnapshots(store.Snapshots(), snapshot.Every(1)), aggregate.WithCache(cacheBytes))
			must[aggregate.Result[count]](t)(counts.Handle(t.Context(), "a", func(s count) ([]event, error) {
				if s.N != 30 {
					t.Errorf("got state %+v, want the wrong count 30", s)
				}
				return []event{counted{}}, repair(counts.Snapshots())
			}))
			drain(t, counts.Snapshots())
			for range 2 {
				if loaded := must[aggregate.Loaded[count]](t)(counts.Load(t.Context(), "a")); loaded.State.N != 4 {
					t.Errorf("%s, cache of %d bytes: got %+v, want count 4", name, cacheBytes, loaded)
				}
			}
		}
	}
}

// After a rebuild, other aggregates stay cached and still get snapshots.
func TestRebuildKeepsOtherAggregatesCached(t *testing.T) {
	t.Parallel()
	q := newGatedRepository(10, aggregate.WithCache(1<<20))
	close(q.gate.release)
	q.increment(t, "a")
	drain(t, q.Snapshots())
	if err := q.Snapshots().Rebuild(t.Context(), "b"); err != nil {
		t.Fatal(err)
	}
	for want := range eventstore.Version(3) {
		q.increment(t, "a")
		if l := q.w.load(t); !l.Cached || l.Events != 0 {
			t.Errorf("got load %+v, want a cached load without events", l)
		}
		drain(t, q.Snapshots())
		if got := q.snapshotVersion(t, "a"); got != want+2 {
			t.Errorf("snapshot at %d, want %d", got, want+2)
		}
	}
}

// Drop discards a queued snapshot, and waits for one that is being stored.
func TestDropDiscardsQueuedSnapshots(t *testing.T) {
	t.Parallel()
	q := newGatedRepository(10)
	q.increment(t, "a")
	<-q.gate.arrived
	q.increment(t, "a", "b")
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if err := q.Snapshots().Drop(ended, "a"); !errors.Is(err, context.Canceled) {
		t.Errorf("Drop during a save: got %v, want context.Canceled", err)
	}
	done := make(chan error)
	go func() { done <- q.Snapshots().Drop(context.Background(), "a") }()
	close(q.gate.release)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	drain(t, q.Snapshots())
	if a, b := q.snapshotVersion(t, "a"), q.snapshotVersion(t, "b"); a != 0 || b != 1 {
		t.Errorf("got snapshots at versions %d and %d, want none for a and 1 for b", a, b)
	}
}

// Commands see correct states while snapshots are rebuilt and dropped concurrently.
func TestRebuildDuringCommands(t *testing.T) {
	t.Parallel()
	store := memory.New(memory.Config{})
	ids := []string{"a", "b", "c"}
	for _, id := range ids {
		storeWrongSnapshots(t, store, id, 5)
	}
	counts := newCounts(store, aggregate.WithSnapshots(store.Snapshots(), snapshot.Every(2)), aggregate.WithCache(1<<20))
	for _, id := range ids {
		if err := counts.Snapshots().Rebuild(t.Context(), id); err != nil {
			t.Fatal(err)
		}
	}
	var all sync.WaitGroup
	for g := range 4 {
		all.Go(func() {
			for i := range 60 {
				id := ids[(g+i)%len(ids)]
				result, err := counts.Handle(context.Background(), id, increment(1), aggregate.WithRetry(aggregate.Retry{Retries: 1000}))
				if err != nil || result.State.N != int(result.Version) {
					t.Errorf("got %+v, %v, want a count equal to the version", result, err)
				}
				if i%7 == g {
					k := counts.Snapshots()
					err := []func() error{
						func() error { return k.Rebuild(context.Background(), id) }, func() error { return k.Drop(context.Background(), id) },
						func() error { return k.DropAll(context.Background()) },
					}[i%3]()
					if err != nil {
						t.Error(err)
					}
				}
			}
		})
	}
	all.Wait()
	drain(t, counts.Snapshots())
	for _, id := range ids {
		for _, repository := range []*aggregate.Repository[count, event]{counts, newCounts(store, aggregate.WithSnapshots(store.Snapshots(), snapshot.Never))} {
			if loaded := must[aggregate.Loaded[count]](t)(repository.Load(t.Context(), id)); loaded.Version != 85 || loaded.State.N != 85 {
				t.Errorf("%s: got %+v, want count and version 85", id, loaded)
			}
		}
	}
}

func TestSnapshotKeeperErrors(t *testing.T) {
	t.Parallel()
	store := memory.New(memory.Config{})
	without := newCounts(store).Snapshots()
	for _, err := range []error{without.Rebuild(t.Context(), "a"), without.Drop(t.Context(), "a"), without.DropAll(t.Context())} {
		if err == nil || !strings.Contains(err.Error(), "WithSnapshots") || !strings.HasPrefix(err.Error(), "aggregate: ") {
			t.Errorf("without snapshots: got %v, want an error that names WithSnapshots", err)
		}
	}
	if err := without.Drain(t.Context()); err != nil {
		t.Error(err)
	}
	with := newCounts(store, aggregate.WithSnapshots(&brokenStore{Store: store.Snapshots()}, snapshot.Every(1))).Snapshots()
	for _, err := range []error{with.Rebuild(t.Context(), ""), with.Drop(t.Context(), "")} {
		if !errors.Is(err, eventstore.ErrInvalid) {
			t.Errorf("empty ID: got %v, want ErrInvalid", err)
		}
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if err := with.DropAll(ended); !errors.Is(err, context.Canceled) {
		t.Errorf("canceled context: got %v, want context.Canceled", err)
	}
	broken := &brokenStore{Store: store.Snapshots()}
	broken.save.Store(true)
	counts := newCounts(store, aggregate.WithSnapshots(broken, withoutLogs(snapshot.Never)))
	must[aggregate.Result[count]](t)(counts.Handle(t.Context(), "a", increment(1)))
	if err := counts.Snapshots().Rebuild(t.Context(), "a"); !errors.Is(err, errTable) {
		t.Errorf("Rebuild with a broken store: got %v, want errTable", err)
	}
	panicking := withoutLogs(snapshot.Policy{Codec: &panicCodec{eventstore.Msgpack, true}})
	if err := newCounts(store, aggregate.WithSnapshots(store.Snapshots(), panicking)).Snapshots().Rebuild(t.Context(), "a"); err == nil || !strings.Contains(err.Error(), "cannot write today") {
		t.Errorf("Rebuild with a panicking codec: got %v, want the panic as an error", err)
	}
}

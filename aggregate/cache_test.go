package aggregate_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/snapshot"
)

// spyObserver records the loads and snapshots that it observes.
type spyObserver struct {
	eventstore.NopObserver
	mu    sync.Mutex
	loads []eventstore.LoadObservation
	snaps []eventstore.SnapshotObservation
}

func (w *spyObserver) ObserveLoad(l eventstore.LoadObservation) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.loads = append(w.loads, l)
}

func (w *spyObserver) ObserveSnapshot(s eventstore.SnapshotObservation) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.snaps = append(w.snaps, s)
}

// load returns the latest observed load and clears the recorded loads.
func (w *spyObserver) load(t *testing.T) eventstore.LoadObservation {
	t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.loads) == 0 {
		t.Fatal("no load was observed")
	}
	last := w.loads[len(w.loads)-1]
	w.loads = nil
	return last
}

// snapshots returns the snapshots observed since the last call.
func (w *spyObserver) snapshots() []eventstore.SnapshotObservation {
	w.mu.Lock()
	defer w.mu.Unlock()
	seen := w.snaps
	w.snaps = nil
	return seen
}

func TestCachedStateCatchesUp(t *testing.T) {
	t.Parallel()
	store, w := newStub(), &spyObserver{}
	shelves := newShelves(store, aggregate.WithCache(1<<20), aggregate.WithObserver(w))
	others := newShelves(store) // another process
	wantLoad := func(what string, cached bool, events int) {
		t.Helper()
		if l := w.load(t); l.Cached != cached || l.Events != events || l.Category != "shelf" || l.Snapshot || l.Err != nil || l.Duration <= 0 {
			t.Errorf("%s: %+v, want cached %v and %d events", what, l, cached, events)
		}
	}
	must[aggregate.Result[shelf]](t)(others.Handle(t.Context(), "a", stock("pen", "pen", "pen")))
	must[aggregate.Loaded[shelf]](t)(shelves.Load(t.Context(), "a"))
	wantLoad("first", false, 3)
	must[aggregate.Loaded[shelf]](t)(shelves.Load(t.Context(), "a"))
	wantLoad("second", true, 0)
	must[aggregate.Result[shelf]](t)(others.Handle(t.Context(), "a", stock("ink", "ink")))
	if got := must[aggregate.Loaded[shelf]](t)(shelves.Load(t.Context(), "a")); got.Version != 5 || got.State.Stock["ink"] != 2 {
		t.Errorf("got %+v, want version 5 with 2 ink", got)
	}
	wantLoad("after another process", true, 2)
	if result := must[aggregate.Result[shelf]](t)(shelves.Handle(t.Context(), "a", reserve("ink"))); result.Version != 6 || result.Attempts != 1 {
		t.Errorf("got %+v, want version 6 after 1 attempt", result)
	}
	wantLoad("command", true, 0)
	must[aggregate.Loaded[shelf]](t)(shelves.Load(t.Context(), "a"))
	if l := w.load(t); !l.Cached || l.Events > 1 {
		t.Errorf("load after the command: got %+v, want a cached load of at most 1 event", l)
	}
	must[aggregate.Loaded[shelf]](t)(shelves.Load(t.Context(), "a", aggregate.FromEvents()))
	wantLoad("from events", false, 6)
	must[aggregate.Loaded[shelf]](t)(shelves.Load(t.Context(), "a", aggregate.AtVersion(4)))
	wantLoad("at version", false, 4)
}

// A plain state is cached as committed, so the next load folds no events.
func TestPlainStatesAreCachedAfterTheCommit(t *testing.T) {
	t.Parallel()
	store, w := newStub(), &spyObserver{}
	counts := newCounts(store, aggregate.WithCache(1<<20), aggregate.WithObserver(w))
	for i := range 3 {
		result := must[aggregate.Result[count]](t)(counts.Handle(t.Context(), "a", increment(4)))
		if l := w.load(t); result.State.N != 4*i+4 || l.Events != 0 || l.Cached != (i > 0) {
			t.Errorf("command %d: got %+v and load %+v, want 4 more counts and no folded events", i, result, l)
		}
	}
}

func newCounts(store aggregate.Store, opts ...aggregate.Option) *aggregate.Repository[count, event] {
	return aggregate.NewRepository(store, aggregate.Define("count", func(s count, _ event) count { s.N++; return s }, countedCatalog), opts...)
}

// The cached state matches the events, even if callers, decisions and Evolve modify the state's maps.
func TestCachedStateIsIsolatedFromCallers(t *testing.T) {
	t.Parallel()
	store := memory.New(memory.Config{})
	shelves := newShelves(store, aggregate.WithCache(1<<20), aggregate.WithRetry(aggregate.Retry{Retries: 1000}))
	corrupt := func(s shelf) {
		for item := range s.Stock {
			s.Stock[item] = -1000
		}
		if s.Stock != nil {
			s.Stock["spoilt"] = 1
		}
	}
	var all sync.WaitGroup
	for g := range 4 {
		all.Go(func() {
			for i := range 25 {
				id := fmt.Sprint(i % 3)
				result, err := shelves.Handle(context.Background(), id, func(s shelf) ([]event, error) {
					corrupt(s) // a decision must not do this
					if i%5 == g {
						return nil, errOutOfStock
					}
					return []event{stocked{"pen"}}, nil
				})
				if err != nil && !errors.Is(err, errOutOfStock) {
					t.Error(err)
				}
				corrupt(result.State)
				loaded, err := shelves.Load(context.Background(), id)
				if err != nil || loaded.State.Stock["pen"] != int(loaded.Version) || loaded.State.Seen != int(loaded.Version) || loaded.State.Stock["spoilt"] != 0 {
					t.Errorf("got %+v, %v, want one pen per version and nothing else", loaded, err)
				}
				corrupt(loaded.State)
			}
		})
	}
	all.Wait()
	for _, id := range []string{"0", "1", "2"} {
		fast := must[aggregate.Loaded[shelf]](t)(shelves.Load(t.Context(), id))
		slow := must[aggregate.Loaded[shelf]](t)(shelves.Load(t.Context(), id, aggregate.FromEvents()))
		if fast.Version != slow.Version || !maps.Equal(fast.State.Stock, slow.State.Stock) || fast.State.Seen != slow.State.Seen {
			t.Errorf("shelf %s: %+v from the cache, %+v from the events", id, fast, slow)
		}
	}
}

// A decided state is not reused if its commit fails, or if the store confirms the append and then loses it.
func TestUncommittedStatesAreNotUsed(t *testing.T) {
	t.Parallel()
	broken := errors.New("the disk is full")
	for name, fail := range map[string]func(next appendFunc, writes []eventstore.Write) (eventstore.AppendResult, error){
		"commit fails": func(appendFunc, []eventstore.Write) (eventstore.AppendResult, error) {
			return eventstore.AppendResult{}, broken
		},
		"rolled back later": func(appendFunc, []eventstore.Write) (eventstore.AppendResult, error) {
			return eventstore.AppendResult{}, nil
		},
	} {
		store, w := newStub(), &spyObserver{}
		counts := newCounts(store, aggregate.WithCache(1<<20), aggregate.WithObserver(w))
		shelves := newShelves(store, aggregate.WithCache(1<<20))
		must[aggregate.Result[count]](t)(counts.Handle(t.Context(), "a", increment(1)))
		must[aggregate.Result[shelf]](t)(shelves.Handle(t.Context(), "a", stock("pen")))
		store.append = fail
		_, err := counts.Handle(t.Context(), "a", increment(5))
		_, err2 := shelves.Handle(t.Context(), "a", reserve("pen"))
		if (name == "commit fails") != errors.Is(err, broken) || (name == "commit fails") != errors.Is(err2, broken) {
			t.Fatalf("%s: got errors %v and %v, want the store's error only if the commit fails", name, err, err2)
		}
		store.append = nil
		if loaded := must[aggregate.Loaded[count]](t)(counts.Load(t.Context(), "a")); loaded.State.N != 1 || loaded.Version != 1 {
			t.Errorf("%s: got %+v, want count 1 at version 1", name, loaded)
		}
		if l := w.load(t); l.Cached != (name == "commit fails") {
			t.Errorf("%s: got %+v, want the cached state only if it is that before the command", name, l)
		}
		if _, err := shelves.Handle(t.Context(), "a", reserve("pen")); err != nil {
			t.Errorf("%s: reserving the only pen: got %v, want success", name, err)
		}
		if _, err := shelves.Handle(t.Context(), "a", reserve("pen")); !errors.Is(err, errOutOfStock) {
			t.Errorf("%s: got %v, want errOutOfStock", name, err)
		}
	}
}

// A refusal or a panic keeps the cached state, so that a long stream is not replayed for each. A failed read evicts it.
func TestOnlyAFailedReadEvictsCachedState(t *testing.T) {
	t.Parallel()
	store, w := newStub(), &spyObserver{}
	shelves := newShelves(store, aggregate.WithCache(1<<20), aggregate.WithObserver(w))
	must[aggregate.Result[shelf]](t)(shelves.Handle(t.Context(), "a", stock("pen")))
	for name, fail := range map[string]func(){
		"refused": func() {
			if _, err := shelves.Handle(t.Context(), "a", reserve("ink")); !errors.Is(err, errOutOfStock) {
				t.Error(err)
			}
		},
		"panic": func() {
			panicOf(func() {
				_, _ = shelves.Handle(t.Context(), "a", func(s shelf) ([]event, error) {
					s.Stock["pen"] = 99
					panic("a decision")
				})
			})
		},
		"read": func() {
			store.read = func() error { return errTable }
			if _, err := shelves.Load(t.Context(), "a"); !errors.Is(err, errTable) {
				t.Error(err)
			}
			store.read = nil
		},
	} {
		must[aggregate.Loaded[shelf]](t)(shelves.Load(t.Context(), "a"))
		must[aggregate.Loaded[shelf]](t)(shelves.Load(t.Context(), "a"))
		if l := w.load(t); !l.Cached {
			t.Fatalf("%s: load before the error: got %+v, want a cached load", name, l)
		}
		fail()
		loaded := must[aggregate.Loaded[shelf]](t)(shelves.Load(t.Context(), "a"))
		if l := w.load(t); l.Cached == (name == "read") || loaded.State.Stock["pen"] != 1 {
			t.Errorf("%s: load after the error: got %+v with %+v, want one pen, from the cache unless a read failed", name, l, loaded.State)
		}
	}
}

// replaceableStore is a store whose contents a test can replace, as a database restore does.
type replaceableStore struct {
	ability.Fake
	*memory.Store
}

func TestCacheDetectsRestoredHistory(t *testing.T) {
	t.Parallel()
	for name, events := range map[string][]string{
		"other events at the version": {"ink", "ink", "ink"},
		"longer":                      {"ink", "ink", "ink", "ink", "ink"},
		"shorter":                     {"ink"},
		"empty":                       {},
	} {
		store := replaceableStore{Store: memory.New(memory.Config{})}
		w := &spyObserver{}
		shelves := newShelves(&store, aggregate.WithCache(1<<20), aggregate.WithObserver(w))
		must[aggregate.Result[shelf]](t)(shelves.Handle(t.Context(), "a", stock("pen", "pen", "pen")))
		must[aggregate.Loaded[shelf]](t)(shelves.Load(t.Context(), "a"))
		restored := memory.New(memory.Config{})
		if len(events) > 0 {
			must[aggregate.Result[shelf]](t)(newShelves(restored).Handle(t.Context(), "a", stock(events...)))
		}
		store.Store = restored
		for range 2 {
			got := must[aggregate.Loaded[shelf]](t)(shelves.Load(t.Context(), "a"))
			if int(got.Version) != len(events) || got.State.Stock["ink"] != len(events) || got.State.Stock["pen"] != 0 {
				t.Errorf("%s: got %+v, want the restored state", name, got)
			}
		}
		result := must[aggregate.Result[shelf]](t)(shelves.Handle(t.Context(), "a", stock("ink")))
		if int(result.Version) != len(events)+1 || result.Attempts != 1 {
			t.Errorf("%s: got %+v, want the next restored version after 1 attempt", name, result)
		}
	}
}

// endlessStore pretends that every stream has one event, and discards appends.
type endlessStore struct {
	ability.Fake
	*memory.Store
	event eventstore.EventData
}

func endless(event eventstore.EventData) *endlessStore {
	return &endlessStore{Store: memory.New(memory.Config{}), event: event}
}

func (e *endlessStore) Append(_ context.Context, writes ...eventstore.Write) (eventstore.AppendResult, error) {
	return eventstore.AppendResult{Versions: map[eventstore.StreamID]eventstore.Version{writes[0].Stream: 2}}, nil
}

func (e *endlessStore) ReadStream(_ context.Context, id eventstore.StreamID, _ eventstore.Range) iter.Seq2[eventstore.RecordedEvent, error] {
	return func(yield func(eventstore.RecordedEvent, error) bool) {
		yield(eventstore.RecordedEvent{EventData: e.event, Stream: id, Version: 1}, nil)
	}
}

// heapAfter returns how many bytes the heap grows by calling f and retaining its result.
func heapAfter(f func() any) int {
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	kept := f()
	runtime.GC()
	runtime.ReadMemStats(&after)
	runtime.KeepAlive(kept)
	return int(after.HeapAlloc) - int(before.HeapAlloc)
}

// This test is not parallel, because it measures the heap of the process.
func TestCacheIsBoundedByBytes(t *testing.T) {
	testscale.Long(t)
	streams := max(testscale.N(200_000), 20_000)
	if testscale.Factor() < 1 {
		streams = streams * 3 / 5 // still several times more than the cache holds
	}
	data, err := shelfCatalog.Encode(stocked{"pen"})
	if err != nil {
		t.Fatal(err)
	}
	data.ID = uuid.New()
	counted, err := countedCatalog.Encode(counted{Price: 1})
	if err != nil {
		t.Fatal(err)
	}
	counted.ID = uuid.New()
	use := func(cacheBytes int) (grown int, last [2]eventstore.LoadObservation) {
		w := &spyObserver{}
		grown = heapAfter(func() any {
			shelves := newShelves(endless(data), aggregate.WithCache(cacheBytes), aggregate.WithObserver(w))
			counts := newCounts(endless(counted), aggregate.WithCache(cacheBytes), aggregate.WithObserver(w))
			for i := range streams {
				id := fmt.Sprintf("%030d", i)
				if _, err := shelves.Handle(t.Context(), id, stock("pen")); err != nil {
					t.Fatal(err)
				}
				w.load(t)
				if _, err := counts.Load(t.Context(), id); err != nil {
					t.Fatal(err)
				}
				w.load(t)
			}
			id := fmt.Sprintf("%030d", streams-1)
			must[aggregate.Loaded[shelf]](t)(shelves.Load(t.Context(), id))
			last[0] = w.load(t)
			must[aggregate.Loaded[count]](t)(counts.Load(t.Context(), id))
			last[1] = w.load(t)
			return []any{shelves, counts}
		})
		return grown, last
	}
	const limit = 1 << 20
	grown, last := use(limit)
	if grown > 2*limit+limit/2 {
		t.Errorf("two caches limited to %d bytes each use %d bytes", limit, grown)
	}
	if !last[0].Cached || !last[1].Cached {
		t.Errorf("the last streams are not cached: %+v", last)
	}
	// As a control, an unlimited cache must exceed the limit.
	if grown, _ := use(1 << 40); grown < 5*limit {
		t.Errorf("an unlimited cache of %d streams uses only %d bytes, so the test proves nothing", 2*streams, grown)
	}
	if grown, last := use(100); grown > limit/2 || last[0].Cached {
		t.Errorf("a cache too small for any entry: got %d bytes and loads %+v, want nothing cached", grown, last)
	}
}

// The cache's size estimate is close to its real memory use for large states.
func TestCacheCountsItsOverhead(t *testing.T) {
	data, err := shelfCatalog.Encode(stocked{strings.Repeat("long", 500)})
	if err != nil {
		t.Fatal(err)
	}
	data.ID = uuid.New()
	const limit = 4 << 20
	grown := heapAfter(func() any {
		shelves := newShelves(endless(data), aggregate.WithCache(limit))
		for i := range max(testscale.N(100_000), 10_000) {
			must[aggregate.Loaded[shelf]](t)(shelves.Load(t.Context(), fmt.Sprintf("%030d", i)))
		}
		return shelves
	})
	if grown > limit+limit/4 || grown < limit/4 {
		t.Errorf("a cache limited to %d bytes uses %d bytes", limit, grown)
	}
}

func TestWithCachePanicsOnLossyState(t *testing.T) {
	t.Parallel()
	type lossy struct {
		Stock map[string]int
		index map[string]*int
	}
	typ := aggregate.Define("count", func(s lossy, _ event) lossy { s.index = nil; return s }, countedCatalog)
	text := panicOf(func() { aggregate.NewRepository(newStub(), typ, aggregate.WithCache(1)) })
	for _, want := range []string{`aggregate: new repository "count": cache: `, "lossy", "index"} {
		if !strings.Contains(text, want) {
			t.Errorf("got panic %q, want it to contain %q", text, want)
		}
	}
	for _, none := range []int{0, -1} {
		repository := aggregate.NewRepository(newStub(), typ, aggregate.WithCache(none))
		if _, err := repository.Load(t.Context(), "a"); err != nil {
			t.Error(err)
		}
	}
}

// A decision that modifies a map of its state corrupts neither the cache nor the snapshots.
func TestMutatedStateIsNeitherCachedNorSnapshotted(t *testing.T) {
	t.Parallel()
	store := memory.New(memory.Config{})
	withSnapshots := aggregate.WithSnapshots(store.Snapshots(), snapshot.Every(1))
	corrupting := aggregate.NewRepository(store, shelfType, withSnapshots, aggregate.WithCache(1<<20))
	for range 3 {
		must[aggregate.Result[shelf]](t)(corrupting.Handle(t.Context(), "a", func(s shelf) ([]event, error) {
			if s.Stock != nil {
				s.Stock["never stocked"] = 1000
			}
			return []event{stocked{"pen"}}, nil
		}))
		if err := corrupting.Snapshots().Drain(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	for name, r := range map[string]*aggregate.Repository[shelf, event]{"the same": corrupting, "another": aggregate.NewRepository(store, shelfType, withSnapshots)} {
		l := must[aggregate.Loaded[shelf]](t)(r.Load(t.Context(), "a"))
		if l.Version != 3 || l.State.Stock["pen"] != 3 || l.State.Stock["never stocked"] != 0 {
			t.Errorf("%s repository: got %+v, want only 3 pens", name, l)
		}
	}
}

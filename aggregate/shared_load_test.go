package aggregate_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// replays counts the successful loads that did not start from a cached state.
func (w *spyObserver) replays() (n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, load := range w.loads {
		if !load.Cached && load.Err == nil {
			n++
		}
	}
	return n
}

func TestWaitingCommandsShareOneReplay(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		cacheBytes int
		transact   bool
		kept       bool
	}{
		"oversized, Handle":   {cacheBytes: 100},
		"oversized, Transact": {cacheBytes: 100, transact: true},
		"small, Transact":     {cacheBytes: 1 << 20, transact: true, kept: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			const callers = 8
			store := newStub()
			observer := &spyObserver{}
			shelves := newShelves(store, aggregate.WithCache(test.cacheBytes), aggregate.WithObserver(observer))
			must[aggregate.Result[shelf]](t)(newShelves(store.Store).Handle(t.Context(), "a", stock("pen", "pen")))
			gate := make(chan struct{})
			store.read = func() error {
				<-gate
				return nil
			}
			send := func(ctx context.Context) (err error) {
				if !test.transact {
					_, err = shelves.Handle(ctx, "a", stock("pen"))
					return err
				}
				_, err = aggregate.Transact(ctx, store, func(w *aggregate.Work) error { return shelves.In(w, "a").Decide(stock("pen")) },
					aggregate.WithRetry(aggregate.Retry{Retries: callers}))
				return err
			}
			var all sync.WaitGroup
			cancelled, cancel := context.WithCancel(t.Context())
			all.Go(func() { // the caller of the first replay gives up
				if err := send(cancelled); !errors.Is(err, context.Canceled) {
					t.Errorf("%s: got %v, want a cancellation", name, err)
				}
			})
			synctest.Wait()
			for range callers {
				all.Go(func() {
					if err := send(t.Context()); err != nil {
						t.Errorf("%s: %v", name, err)
					}
				})
			}
			synctest.Wait()
			cancel()
			close(gate)
			all.Wait()
			if got := observer.replays(); got != 1 {
				t.Errorf("%s: got %d replays, want 1", name, got)
			}
			got := must[aggregate.Loaded[shelf]](t)(shelves.Load(t.Context(), "a"))
			if kept := observer.load(t).Cached; kept != test.kept || got.State.Stock["pen"] != 2+callers {
				t.Errorf("%s: got %+v, cached %t, want every pen, cached %t", name, got, kept, test.kept)
			}
		})
	}
}

func TestErasureReachesUnexportedAndOversizedStates(t *testing.T) {
	t.Parallel()
	type person struct{ foldedAt []uint64 }
	for _, cacheBytes := range []int{100, 1 << 20} {
		store := newErasingStore(0)
		typ := aggregate.Define("person", func(person, personNamed) person { return person{[]uint64{store.erasures}} }, store.people().Catalog())
		people := aggregate.NewRepository(store, typ, aggregate.WithCache(cacheBytes))
		_, err := people.Handle(t.Context(), "1", func(person) ([]personNamed, error) { return []personNamed{{"1", "Ann"}}, nil })
		livetest.Check(t, err)
		_, err = people.Handle(t.Context(), "1", func(person) ([]personNamed, error) { // the running command keeps the state
			store.erasures++
			got, err := people.Load(t.Context(), "1")
			if err == nil && got.State.foldedAt[0] != 1 {
				t.Errorf("a cache of %d bytes has kept a state from before the erasure", cacheBytes)
			}
			return nil, err
		})
		livetest.Check(t, err)
	}
}

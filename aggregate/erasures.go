package aggregate

import (
	"context"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// erasureCounter is a store that knows how many data subjects were forgotten.
type erasureCounter interface {
	Erasures(ctx context.Context) (uint64, error)
}

// loadObserver is a store that follows where loaded personal values go.
type loadObserver interface {
	NotePersonalLoad(ctx context.Context)
}

// erasureTracker keeps a state that was folded from personal fields from outliving an erasure. Cached states and snapshots
// carry the store's count from before they were loaded, and are used only while it is current.
type erasureTracker struct {
	personal bool
	counter  erasureCounter // nil if the store has none
	observer loadObserver   // nil if the store is none
	last     atomic.Uint64
}

func newErasureTracker(store Store, catalog *eventstore.Catalog) *erasureTracker {
	e := &erasureTracker{personal: slices.ContainsFunc(catalog.Types(), func(name string) bool {
		t, ok := catalog.GoType(name)
		return ok && personal.Has(t)
	})}
	if e.personal {
		e.counter, _ = store.(erasureCounter)
		e.observer, _ = store.(loadObserver)
	}
	return e
}

// countErasures returns the current count, and empties the cache when it has changed.
func (r *Repository[S, E]) countErasures(ctx context.Context) (uint64, error) {
	if r.erasures.counter == nil {
		return 0, nil
	}
	n, err := r.erasures.counter.Erasures(ctx)
	if err == nil && r.erasures.last.Swap(n) != n && r.cache != nil {
		r.cache.clear()
	}
	return n, err
}

// fingerprint names the snapshots that are valid at an erasure count. The SQL function erase_copies parses the suffix.
func (r *Repository[S, E]) fingerprint(erasures uint64) string {
	if !r.erasures.personal {
		return r.snapshots.fingerprint
	}
	return r.snapshots.fingerprint + "+e" + strconv.FormatUint(erasures, 10)
}

package aggregate

import (
	"context"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// erasureCounter is implemented by stores that count erased data subjects.
type erasureCounter interface {
	Erasures(ctx context.Context) (uint64, error)
}

// loadObserver is implemented by stores that track which callers load personal fields.
type loadObserver interface {
	NotePersonalLoad(ctx context.Context)
}

// categoryObserver is implemented by stores that track which callers load streams that may be deleted later.
type categoryObserver interface {
	NoteLoad(ctx context.Context, category string)
}

// erasureTracker prevents a state that was folded from personal fields from outliving an erasure. Cached states and
// snapshots carry the store's erasure count from before their load, and are used only while that count is current.
type erasureTracker struct {
	personal bool           // some event has personal fields
	counter  erasureCounter // nil without personal fields or store support
	observer loadObserver   // nil without personal fields or store support
	last     atomic.Uint64  // the most recently read erasure count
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

// countErasures returns the store's erasure count, and clears the cache if the count has changed.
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

// fingerprint identifies the snapshots that are valid at an erasure count. erase_copies in SQL parses the suffix.
func (r *Repository[S, E]) fingerprint(erasures uint64) string {
	if !r.erasures.personal {
		return r.snapshots.fingerprint
	}
	return r.snapshots.fingerprint + "+e" + strconv.FormatUint(erasures, 10)
}

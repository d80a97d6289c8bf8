package ability

import (
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/daybook-go/daybook/snapshot"
)

// SaveTimeout limits storing one snapshot in the background. It allows for several round trips to a slow database.
const SaveTimeout = 15 * time.Second

// maxSnapshotStores limits the snapshot stores of one category, because a program may make one for each request.
const maxSnapshotStores = 16

// SnapshotStore says where a repository keeps its snapshots.
type SnapshotStore struct {
	Category string
	Store    snapshot.Store
	// Personal reports whether they may hold personal values. That can show only at a load.
	Personal func() bool
}

// SnapshotStores lists the snapshot stores of the repositories on an App's store, so that erasures reach them. The zero
// value is ready, and safe for concurrent use. A nil SnapshotStores lists nothing.
type SnapshotStores struct {
	mu     sync.Mutex
	stores []SnapshotStore
}

// Add lists a store unless it is listed. It reports false if the category has too many.
func (all *SnapshotStores) Add(added SnapshotStore) bool {
	if all == nil {
		return true
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	count := 0
	for _, s := range all.stores {
		if s.Category != added.Category {
			continue
		}
		if reflect.ValueOf(s.Store).Comparable() && s.Store == added.Store && (s.Personal() || !added.Personal()) {
			return true
		}
		count++
	}
	if count == maxSnapshotStores {
		return false
	}
	all.stores = append(all.stores, added)
	return true
}

// List returns the stores, in the order in which they were added.
func (all *SnapshotStores) List() []SnapshotStore {
	if all == nil {
		return nil
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	return slices.Clone(all.stores)
}

package watch

import (
	"testing"

	"github.com/google/uuid"
)

// A notification wakes only the watchers of its operation.
func TestWatchRegistryWakesWatchers(t *testing.T) {
	t.Parallel()
	var b Operations
	one, other := uuid.New(), uuid.New()
	b.Watch(one)
	b.Watch(one)
	b.Watch(other)
	changed, quiet := b.NextChange(one), b.NextChange(other)
	b.Notify([]uuid.UUID{one, uuid.New()})
	select {
	case <-changed:
	default:
		t.Error("the watcher was not woken")
	}
	select {
	case <-quiet:
		t.Error("the watcher of another operation was woken")
	case <-b.NextChange(one):
		t.Error("the channel for the next change is already closed")
	default:
	}
	b.Unwatch(one)
	b.Unwatch(one)
	b.Unwatch(other)
	if len(b.watched) != 0 {
		t.Errorf("the registry still has %d operations, want 0", len(b.watched))
	}
}

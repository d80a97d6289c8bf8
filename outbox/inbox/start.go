package inbox

import (
	"context"
	"fmt"

	"github.com/daybook-go/daybook/internal/worker/registry"
)

// holdUntilStarted buffers a message of a partition that has no start position yet; see [AtHead]. Head messages are
// rare, so a recent message does not wait for one. It waits only for Config.HoldFor, in case its predecessor arrives
// late.
func (f *feed) holdUntilStarted(ctx context.Context, it *item) error {
	if f.startTime.IsZero() {
		stored, err := registry.Lookup(ctx, f.db, registry.Ref(f.in.ref))
		if err != nil {
			return fmt.Errorf("inbox: read the start time of %s: %w", f.in.ref, err)
		}
		f.startTime = stored.Since
	}
	it.recent = !it.Redriven && it.RecordedAt.After(f.startTime)
	f.hold(it)
	if it.Previous.IsZero() {
		f.startAtRecent(it.Partition)
	}
	return nil
}

// startAtRecent starts a partition just before its first recent buffered message. It reports false if there is none.
func (f *feed) startAtRecent(partition int) bool {
	for _, it := range f.early[partition] {
		if it.recent {
			f.started[partition], f.read[partition] = true, it.Previous
			return true
		}
	}
	return false
}

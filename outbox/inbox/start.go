package inbox

import (
	"context"
	"fmt"

	"github.com/daybook-go/daybook/internal/worker/registry"
)

// holdUntilBegun holds a message of a partition that has no starting position yet; see [AtHead]. Heads are rare, so a recent
// message does not wait for one. It waits Config.HoldFor, for a predecessor that the broker may deliver late.
func (d *feed) holdUntilBegun(ctx context.Context, it *item) error {
	if d.since.IsZero() {
		stored, err := registry.Lookup(ctx, d.db, registry.Ref(d.in.ref))
		if err != nil {
			return fmt.Errorf("inbox: read the start time of %s: %w", d.in.ref, err)
		}
		d.since = stored.Since
	}
	it.recent = !it.Redriven && it.RecordedAt.After(d.since)
	d.hold(it)
	if it.Previous.IsZero() {
		d.beginWithRecent(it.Partition)
	}
	return nil
}

// beginWithRecent starts a partition just before its first recent held message. It reports false if there is none.
func (d *feed) beginWithRecent(partition int) bool {
	for _, it := range d.early[partition] {
		if it.recent {
			d.begun[partition], d.read[partition] = true, it.Previous
			return true
		}
	}
	return false
}

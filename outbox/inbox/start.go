package inbox

import (
	"context"
	"fmt"
)

// holdUntilBegun holds a message of a partition that has no starting position yet; see [AtHead]. Heads are rare, so a recent
// message does not wait for one. It waits Config.HoldFor, for a predecessor that the broker may deliver late.
func (d *feed) holdUntilBegun(ctx context.Context, it *item) error {
	if d.since.IsZero() {
		if err := d.db.QueryRow(ctx, inSchema(sinceSQL, d.in.cfg.Schema), d.in.ref.Name, d.in.ref.Version).Scan(&d.since); err != nil {
			return fmt.Errorf("inbox: read the start time of %s: %w", d.in.ref, err)
		}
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

const sinceSQL = `SELECT since FROM {schema}.consumers WHERE consumer = $1 AND version = $2`

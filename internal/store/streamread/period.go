package streamread

import (
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
)

// SkipToPeriod makes a new cursor over a whole stream skip the events before the stream's current period. The events
// are complete, because a repository needs the headers of the first one.
func (c *Cursor) SkipToPeriod() { c.period, c.fold, c.useHints = true, false, false }

// queuePeriod is like [Cursor.QueueFromSnapshot], but the page starts at the current period if that is later than the
// snapshot. It then calls skipped, which may be nil.
func (c *Cursor) queuePeriod(b *pgx.Batch, fingerprint string, before eventstore.Version, skipped func()) {
	b.Queue(c.layout.sql.Head, c.stream).QueryRow(func(row pgx.Row) error {
		var start int64
		if err := row.Scan(nil, nil, &start); err != nil && !errors.Is(err, pgx.ErrNoRows) {
			return err
		}
		if c.startPeriod(start) && skipped != nil {
			skipped()
		}
		return nil
	})
	if c.layout.HasFewPartitions() {
		c.verifyStart = true
		b.Queue(c.layout.sql.FromPeriod, c.stream, fingerprint, int64(before), c.limit()).Query(c.collect)
	}
}

// startPeriod moves the cursor forward to the first version of the period, and reports whether it moved.
func (c *Cursor) startPeriod(start int64) bool {
	if c.period = false; start <= c.from {
		return false
	}
	c.from, c.positionHint = start, 0
	return true
}

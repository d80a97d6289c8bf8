package eventindex

import "sync/atomic"

const (
	minSpan    = 10_000 // positions; a shorter scan is not worth a new plan
	denseRatio = 100    // positions per selected event, at most
)

// Density remembers where recent pages of filtered reads ended if they were dense, meaning that many events matched. It
// is only a hint, so entries may overwrite each other. The zero value works, and it is safe for concurrent use.
//
// Only a custom plan can use the optional indexes. But with outdated statistics, as after an import, such a plan may
// sort the whole span for each page of a dense filter.
type Density struct{ ends [61]atomic.Int64 }

func (d *Density) slot(position int64) *atomic.Int64 {
	return &d.ends[uint64(position)%uint64(len(d.ends))]
}

// Observe records that a filter selected n events in the positions (after, through].
func (d *Density) Observe(after, through int64, n int) {
	if int64(n)*denseRatio >= through-after {
		d.slot(through).Store(through)
	}
}

// MayBeSparse reports whether the span (after, upTo] is long and does not continue a dense page.
func (d *Density) MayBeSparse(after, upTo int64) bool {
	return upTo-after > minSpan && (after == 0 || d.slot(after).Load() != after)
}

package eventindex

import "sync/atomic"

const (
	minSpan    = 10_000 // a scan of fewer positions is not worth a custom plan
	denseRatio = 100    // a page is dense if at least one in this many positions matched
)

// Density helps to choose the plan for a filtered read of the log. It remembers the last positions of recent dense
// pages, which are pages in which many events matched the filter. It is only a hint, so entries may overwrite each
// other. The zero value is ready to use, and is safe for concurrent use.
//
// Only a custom plan can use the optional indexes. But if the statistics are outdated, as after an import, a custom
// plan may sort all remaining events for each page. A read that continues a dense page therefore avoids custom plans.
type Density struct {
	// Small has the full pages whose events all fitted [Page.Capped]. The next page probably fits it too.
	Small PageEnds

	ends PageEnds
}

// Observe records that a filter selected n events in the positions (after, through].
func (d *Density) Observe(after, through int64, n int) {
	if int64(n)*denseRatio >= through-after {
		d.ends.Add(through)
	}
}

// MayBeSparse reports whether a read of the positions (after, upTo] may find few events, so that an index could help.
// That is the case if the range is long and does not start at the end of a dense page.
func (d *Density) MayBeSparse(after, upTo int64) bool {
	return upTo-after > minSpan && !d.ends.Has(after)
}

// PageEnds is a set of the last positions of recent pages. Entries may overwrite each other. The zero value is ready to
// use, and is safe for concurrent use.
type PageEnds struct{ slots [61]atomic.Int64 }

func (e *PageEnds) slot(position int64) *atomic.Int64 {
	return &e.slots[uint64(position)%uint64(len(e.slots))]
}

// Add records that a page has ended at a position.
func (e *PageEnds) Add(position int64) { e.slot(position).Store(position) }

// Has reports whether a read after a position continues a recorded page.
func (e *PageEnds) Has(position int64) bool {
	return position > 0 && e.slot(position).Load() == position
}

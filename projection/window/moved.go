package window

import (
	"maps"
	"strconv"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
)

// movedRows limits the windows that the clock lists in Moved.
const movedRows = 10_000

// isMoved reports whether an import or a move brought e from a store where it has had its effects. The windows that e
// makes due have fired there, so OnFire gets only those that also have live events. Without OnFire, no event counts as
// moved.
func (s *spec[S]) isMoved(e *eventstore.RecordedEvent) bool {
	return s.OnFire != nil && tenancy.Moved(&e.EventData)
}

func rowChecksum(key string, start time.Time) uint32 {
	return checksum(key + " " + strconv.FormatInt(start.UnixMicro(), 10))
}

// onlyMoved reports whether only moved events have changed an open window.
func (c *clock) onlyMoved(key string, start, end time.Time) bool {
	if c.MovedThrough != 0 && end.UnixMicro() <= c.MovedThrough {
		return true
	}
	return len(c.Moved) > 0 && c.Moved[rowChecksum(key, start)] == end.UnixMicro()
}

// setOnlyMoved records the answer of [clock.onlyMoved] for a window that has changed.
func (c *clock) setOnlyMoved(key string, start, end time.Time, only bool) {
	switch {
	case !only && len(c.Moved) == 0:
	case !only:
		delete(c.Moved, rowChecksum(key, start))
	case len(c.Moved) >= movedRows:
		c.MovedThrough = max(c.MovedThrough, end.UnixMicro())
	case c.Moved == nil:
		c.Moved = map[uint32]int64{rowChecksum(key, start): end.UnixMicro()}
	default:
		c.Moved[rowChecksum(key, start)] = end.UnixMicro()
	}
}

// forgetFired drops the windows that are no longer open.
func (c *clock) forgetFired() {
	maps.DeleteFunc(c.Moved, func(_ uint32, end int64) bool { return end <= c.Watermark })
}

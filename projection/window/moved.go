package window

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"maps"
	"math/bits"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
)

// isMoved reports whether an import or a move brought e from a store where it has had its effects. The windows that e
// makes due have fired there, so OnFire gets only those that also have live events. Without OnFire, no event counts as
// moved.
func (s *spec[S]) isMoved(e *eventstore.RecordedEvent) bool {
	return s.OnFire != nil && tenancy.Moved(&e.EventData)
}

// origins tells the open windows that have live events from those that only moved events have changed. It lists one of
// the two kinds, and changes to the other if that is the rarer one. With the zero value, every window is live.
type origins struct {
	Listed    map[string]int64 `json:"listed,omitempty"` // the end of each window, by its digest
	ListsLive bool             `json:"lists_live,omitempty"`
	Through   int64            `json:"through"` // the latest end of a window that had only moved events
}

// digest identifies a window without its key, which can be long or personal.
func digest(key string, start time.Time) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %s", start.UnixMicro(), key))
	return base64.RawStdEncoding.EncodeToString(sum[:16])
}

// isLive reports whether an open window has a live event.
func (o *origins) isLive(key string, start time.Time) bool {
	listed := len(o.Listed) > 0 && o.Listed[digest(key, start)] != 0
	return listed == o.ListsLive
}

// set records whether an open window has a live event.
func (o *origins) set(key string, start, end time.Time, live bool) {
	if !live {
		o.Through = max(o.Through, end.UnixMicro())
	}
	switch {
	case live == o.ListsLive && o.Listed == nil:
		o.Listed = map[string]int64{digest(key, start): end.UnixMicro()}
	case live == o.ListsLive:
		o.Listed[digest(key, start)] = end.UnixMicro()
	case len(o.Listed) > 0:
		delete(o.Listed, digest(key, start))
	}
}

// forgetThrough drops the windows that the watermark has passed.
func (o *origins) forgetThrough(watermark int64) {
	maps.DeleteFunc(o.Listed, func(_ string, end int64) bool { return end <= watermark })
	if o.Through <= watermark {
		*o = origins{}
	}
}

// hasOutgrown reports whether the list is long, and has passed a power of two since it had the given length.
func (o *origins) hasOutgrown(length int) bool {
	return len(o.Listed) >= 1024 && bits.Len(uint(len(o.Listed))) > bits.Len(uint(length))
}

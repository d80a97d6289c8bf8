package window

import (
	"hash/crc32"
	"slices"
	"time"
)

const (
	// importGrace is how long an import counts as running after its last historical event, measured in RecordedAt. It
	// covers the final events of an import that reaches the present, which are too recent to be history.
	importGrace = time.Minute
	// importKeys is how many keys must receive history together for an import to cover all keys.
	importKeys = 16
	// replayDisorder applies to short windows. An old event that is at most this far behind the watermark counts as
	// disorder in a replayed stream, and does not start an import.
	replayDisorder = time.Minute
)

// keyImport is a key that has recently received history.
type keyImport struct {
	Key   uint32 `json:"key"`   // a checksum, because keys can be long or personal
	Until int64  `json:"until"` // the RecordedAt before which none of its events is late
}

// importing reports whether an import covers an event of this key.
func (c *clock) importing(key string, recorded int64) bool {
	c.Imports = slices.DeleteFunc(c.Imports, func(k keyImport) bool { return k.Until <= recorded })
	return len(c.Imports) == importKeys || slices.ContainsFunc(c.Imports, func(k keyImport) bool { return k.Key == checksum(key) })
}

func (c *clock) extendImport(key string, recorded int64) {
	latest := keyImport{checksum(key), recorded + importGrace.Microseconds()}
	c.Imports = append(slices.DeleteFunc(c.Imports, func(k keyImport) bool { return k.Key == latest.Key }), latest)
	c.Imports = c.Imports[max(0, len(c.Imports)-importKeys):]
}

func checksum(key string) uint32 { return crc32.ChecksumIEEE([]byte(key)) }

// historyAge returns HistoryAge or its default in microseconds. The default can overflow a Duration.
func (s *spec[S]) historyAge() int64 {
	if s.HistoryAge > 0 {
		return s.HistoryAge.Microseconds()
	}
	return s.MaxDelay.Microseconds() + s.Lateness.Microseconds() + time.Hour.Microseconds()
}

// isImport reports whether an item is part of an import, and may therefore change closed windows.
func (s *spec[S]) isImport(c *clock, it *item[S]) bool {
	recorded := max(it.event.RecordedAt.UnixMicro(), c.High.Recorded) // a subscription can deliver old events after new ones
	importing := c.importing(it.key, recorded)
	if recorded-it.at <= s.historyAge() {
		return importing
	}
	behind := c.Watermark - it.at
	if behind >= 0 && (importing || behind > replayDisorder.Microseconds() || !s.Windows.isShort()) {
		c.extendImport(it.key, recorded)
		return true
	}
	return importing
}

// firesOnce reports whether closed windows change without firing. Only an explicit HistoryAge lets history call OnFire.
func (s *spec[S]) firesOnce() bool { return s.HistoryAge == 0 }

// revivesClosedSession reports whether history in w would connect a closed session to one that can still fire, now or through a
// later event. OnFire would then get the closed session's events again.
func (g *engine[S]) revivesClosedSession(overlapping []*entry[S], w span) bool {
	first, last := w.end, w.end
	if n := len(overlapping); n > 0 {
		first, last = overlapping[0].End.UnixMicro(), max(last, overlapping[n-1].End.UnixMicro())
	}
	return g.OnFire != nil && g.firesOnce() && g.expired(first) && !g.expired(last+w.end-w.start)
}

// correctWithoutFiring marks a closed window that history has changed.
func (g *engine[S]) correctWithoutFiring(e *entry[S], it *item[S]) {
	if e.Status = Final; e.Firings > 0 {
		e.Status = Corrected
	}
	if g.unfired++; g.unfired == 1 {
		g.firstUnfired = it
	}
}

// isShort reports whether the step, or the gap of sessions, is below replayDisorder.
func (w Windows) isShort() bool {
	if w.kind == kindSessions {
		return w.size < replayDisorder
	}
	return w.step < replayDisorder
}

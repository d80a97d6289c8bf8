package window

import (
	"hash/crc32"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

// maxSkew is how far a producer's clock may be ahead of the store's.
const maxSkew = time.Minute

// clock tracks event time. It is stored as JSON. With the zero value, no window has ended.
type clock struct {
	Watermark int64       `json:"watermark"`
	High      reading     `json:"high,omitzero"`      // the highest trusted event time
	Candidate reading     `json:"candidate,omitzero"` // a jump that the next event must confirm
	Segments  []segment   `json:"segments,omitempty"`
	Imports   []keyImport `json:"imports,omitempty"` // at most importKeys, the latest last
	Origins   origins     `json:"origins,omitzero"`
}

// reading is an event time with the RecordedAt, position and segment of its event.
type reading struct {
	At       int64 `json:"at"`
	Recorded int64 `json:"recorded"`
	Position int64 `json:"position"`
	Segment  int   `json:"segment,omitempty"`
}

type segment struct {
	High  int64 `json:"high"`
	Heard int64 `json:"heard"` // RecordedAt of its latest event
}

// inFuture reports whether the event time is too far after RecordedAt to be trusted.
func (it *item[S]) inFuture() bool {
	return it.at > it.event.RecordedAt.Add(maxSkew).UnixMicro()
}

// observe moves the clock for a valid event or an Advance. Event time never passes RecordedAt.
func (s *spec[S]) observe(c *clock, it *item[S]) {
	recorded := it.event.RecordedAt.UnixMicro()
	r := reading{At: min(it.at, recorded), Recorded: recorded, Position: it.event.Position.Ordinal(), Segment: it.event.Partition % s.Segments}
	var reached int64
	switch {
	case it.advance:
		c.trust(r)
		reached = r.At
	case it.inFuture():
		return
	default:
		previous := c.Candidate
		c.consider(r, s.maxJump())
		reached = c.High.At
		if s.Segments > 1 {
			c.creditSegment(previous)
			c.updateSegment(r, s.Segments)
			reached = c.slowest(recorded - s.Idle.Microseconds())
		}
	}
	c.Watermark = max(c.Watermark, reached-s.MaxDelay.Microseconds())
}

// consider advances High to a plausible event time at once. A jump waits for the next event, and of two consecutive
// jumps the lower is trusted, so a single wrong date has no effect. The first event counts as a jump.
func (c *clock) consider(r reading, maxJump int64) {
	previous := c.Candidate
	switch {
	case c.plausible(r, maxJump):
		c.trust(r)
		c.Candidate = reading{}
	case previous == reading{}:
		c.Candidate = r
	case previous.Position != r.Position: // parts of a split event do not confirm each other
		lower, higher := previous, r
		if r.At < previous.At {
			lower, higher = r, previous
		}
		c.trust(lower)
		c.Candidate = reading{}
		if c.plausible(higher, maxJump) {
			c.trust(higher)
		} else if higher == r {
			c.Candidate = r
		}
	}
}

// plausible reports whether r is at most maxJump ahead of High. The time that has passed in the store is added to the
// limit, so a pause in live traffic is not a jump.
func (c *clock) plausible(r reading, maxJump int64) bool {
	return c.High != reading{} && r.At-c.High.At <= maxJump+max(0, r.Recorded-c.High.Recorded)
}

func (c *clock) trust(r reading) {
	if r.At > c.High.At || c.High == (reading{}) {
		c.High = r
	}
}

func (c *clock) updateSegment(r reading, segments int) {
	for len(c.Segments) < segments {
		c.Segments = append(c.Segments, segment{Heard: r.Recorded})
	}
	c.Segments[r.Segment].Heard = r.Recorded
	c.creditSegment(r)
}

// creditSegment raises the event time of r's segment, unless r is an unconfirmed jump.
func (c *clock) creditSegment(r reading) {
	if r.At > 0 && r.At <= c.High.At {
		g := &c.Segments[r.Segment]
		g.High = max(g.High, r.At)
	}
}

// slowest returns the lowest event time among the segments that have an event recorded after since.
func (c *clock) slowest(since int64) int64 {
	low := c.High.At
	for _, g := range c.Segments {
		if g.Heard > since {
			low = min(low, g.High)
		}
	}
	return low
}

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

// followsNewer reports whether the log has e after an event that was recorded clearly later. An import has then joined
// e to other traffic, even if e was appended in its source.
func (c *clock) followsNewer(e *eventstore.RecordedEvent) bool {
	return e.Position.Ordinal() > c.High.Position && e.RecordedAt.Add(maxSkew).UnixMicro() < c.High.Recorded
}

// isImport reports whether an item is part of an import, and may therefore change closed windows. An appended event can
// be part of one only if HistoryAge is set.
func (s *spec[S]) isImport(c *clock, it *item[S]) bool {
	if s.HistoryAge == 0 && !it.imported && !c.followsNewer(it.event) {
		return false
	}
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

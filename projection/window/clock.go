package window

import "time"

// maxSkew is how far a producer's clock may be ahead of the store's.
const maxSkew = time.Minute

// clock tracks event time. It is stored as JSON. With the zero value, no window has ended.
type clock struct {
	Watermark int64     `json:"watermark"`
	High      reading   `json:"high,omitzero"`      // the highest trusted event time
	Candidate reading   `json:"candidate,omitzero"` // a jump that the next event must confirm
	Segments  []segment `json:"segments,omitempty"`
	Origins   origins   `json:"origins,omitzero"`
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

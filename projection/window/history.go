package window

import "time"

const (
	// importGrace is how long an import counts as running after an event of history, measured in RecordedAt. An import
	// that reaches the present ends with events that are too young to be history.
	importGrace = time.Minute
	// replayDisorder separates an import from the replay of a recorded stream with short windows.
	replayDisorder = time.Minute
)

// historyAge returns HistoryAge or its default in microseconds. The default can overflow a Duration.
func (s *spec[S]) historyAge() int64 {
	if s.HistoryAge > 0 {
		return s.HistoryAge.Microseconds()
	}
	return s.MaxDelay.Microseconds() + s.Lateness.Microseconds() + time.Hour.Microseconds()
}

// imported reports whether an item is part of an import, and may therefore change closed windows.
func (s *spec[S]) imported(c *clock, it *item[S]) bool {
	recorded := max(it.event.RecordedAt.UnixMicro(), c.High.Recorded) // a subscription can deliver old events after new ones
	importing := recorded < c.ImportUntil
	if recorded-it.at <= s.historyAge() {
		return importing
	}
	behind := c.Watermark - it.at
	if behind >= 0 && (importing || behind > replayDisorder.Microseconds() || !s.Windows.short()) {
		c.ImportUntil = max(c.ImportUntil, recorded+importGrace.Microseconds())
		return true
	}
	return importing
}

// short reports whether the step, or the gap of sessions, is below replayDisorder.
func (w Windows) short() bool {
	if w.kind == kindSessions {
		return w.size < replayDisorder
	}
	return w.step < replayDisorder
}

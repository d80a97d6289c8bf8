package demand

import "time"

// A series is at least minSeries demands for rising positions, each within seriesGap of the one before.
const (
	minSeries = 8
	seriesGap = 2 * QuickTick
)

// series detects a reader that waits for one write after another. Collecting events saves its view nothing, and the view
// answers sooner if it starts before the reader asks.
type series struct {
	length        int
	position      int64
	at            time.Time
	expectedUntil time.Time
}

func (s *series) note(position int64, now time.Time) {
	switch {
	case position == 0:
		return
	case now.Sub(s.at) > seriesGap:
		s.length = 0
	case position <= s.position:
		return
	}
	s.length++
	s.position = position
	s.at = now
	if s.length >= minSeries {
		s.expectedUntil = now.Add(MaxRest)
	}
}

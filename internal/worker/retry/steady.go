package retry

import "time"

// maxReorder is how far apart timestamps can be when goroutines deliver them out of order. A larger step back means
// that the clock was reset.
const maxReorder = time.Second

// monotonicClock converts timestamps into an elapsed time that never decreases. The zero value is ready to use.
type monotonicClock struct {
	origin  time.Time
	last    time.Duration
	shift   time.Duration
	started bool
}

// elapsed returns the time since its first call. If the clock is set back, it continues from the last value.
func (s *monotonicClock) elapsed(now time.Time) time.Duration {
	if !s.started {
		s.started, s.origin = true, now
	}
	t := now.Sub(s.origin) + s.shift
	if back := s.last - t; back > 0 {
		if back > maxReorder {
			s.shift += back
		}
		return s.last
	}
	s.last = t
	return t
}

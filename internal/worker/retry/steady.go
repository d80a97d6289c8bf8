package retry

import "time"

// maxReorder is what goroutines may differ that read the clock one after the other, and call in another order. A clock that
// is further back has been set.
const maxReorder = time.Second

// monotonicClock turns what a clock says into a time that never goes back. The zero value is ready.
type monotonicClock struct {
	origin  time.Time
	last    time.Duration
	shift   time.Duration
	started bool
}

// elapsed is the time since the first call. A clock that was set back goes on from where it had been.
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

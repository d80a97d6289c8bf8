package backoff

import "time"

// Earliest returns the earlier of two deadlines. The zero time means no deadline.
func Earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

package admission

import "sync/atomic"

// fixedLimiter has a constant limit. It serves as its own permit.
type fixedLimiter struct {
	max  int
	used atomic.Int64
}

// tryAcquire runs under the gate's lock, so no other acquisition can happen between its check and its increment.
func (f *fixedLimiter) tryAcquire() (permit, bool) {
	if f.used.Load() >= int64(f.max) {
		return nil, false
	}
	f.used.Add(1)
	return f, true
}

func (f *fixedLimiter) limit() int { return f.max }

// Record releases a permit.
func (f *fixedLimiter) Record() { f.used.Add(-1) }

// Drop releases a permit.
func (f *fixedLimiter) Drop() { f.used.Add(-1) }

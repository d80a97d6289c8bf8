package admission

// fixedLimiter has a constant limit, and serves as its own permit. The gate's lock guards it.
type fixedLimiter struct{ max, used int }

func (f *fixedLimiter) tryAcquire() (permit, bool) {
	if f.used >= f.max {
		return nil, false
	}
	f.used++
	return f, true
}

func (f *fixedLimiter) limit() int { return f.max }
func (f *fixedLimiter) Record()    { f.used-- }
func (f *fixedLimiter) Drop()      { f.used-- }

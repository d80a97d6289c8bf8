package admission

// limiter limits how many requests run at once. The gate holds its lock while it acquires or releases a permit.
type limiter interface {
	tryAcquire() (permit, bool)
	limit() int
}

// permit allows one request to run. Exactly one of its methods must be called to release it: Record counts the
// request's duration as a latency sample, and Drop does not.
type permit interface {
	Record()
	Drop()
}

func newLimiter(c Config) limiter {
	if c.MinConcurrency == c.MaxConcurrency {
		return &fixedLimiter{max: c.MaxConcurrency}
	}
	return newAdaptiveLimiter(c)
}

package admission

import (
	"time"

	"github.com/failsafe-go/failsafe-go/adaptivelimiter"
)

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

const (
	// The limit is recomputed once per window. A window lasts between windowMin and windowMax, and needs windowSamples
	// measurements.
	windowMin     = 250 * time.Millisecond
	windowMax     = 5 * time.Second
	windowSamples = 25
	// The limit is at most headroom times the peak concurrency of the last peakWindow. This stops it from growing
	// without bound under light load.
	headroom   = 5
	peakWindow = 10 * time.Second
)

// adaptiveLimiter adjusts its limit to the measured latency. The gate does all queueing and never blocks on the
// limiter, so the limiter needs no goroutine or timer.
type adaptiveLimiter struct {
	inner adaptivelimiter.AdaptiveLimiter[any]
}

func newAdaptiveLimiter(c Config) limiter {
	return &adaptiveLimiter{adaptivelimiter.NewBuilder[any]().
		WithLimits(uint(c.MinConcurrency), uint(c.MaxConcurrency), uint(c.InitialConcurrency)).
		WithRecentWindow(windowMin, windowMax, windowSamples).
		WithMaxLimitStabilizationWindow(peakWindow).
		// Never cap below the initial limit, or the first burst after a quiet period would be rejected.
		WithMaxLimitFunc(func(inflight int) float64 { return float64(max(c.InitialConcurrency, headroom*inflight)) }).
		Build()}
}

func (a *adaptiveLimiter) tryAcquire() (permit, bool) { return a.inner.TryAcquirePermit() }

func (a *adaptiveLimiter) limit() int { return a.inner.Limit() }

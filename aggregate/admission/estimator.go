package admission

import "time"

const (
	// smoothing is the weight of a new sample. It is small, so that one slow request barely moves the estimate.
	smoothing = 1.0 / 16

	minRetryAfter = 100 * time.Millisecond
	maxRetryAfter = 30 * time.Second
)

// estimator tracks the latency of requests and the rate at which the queue drains. It is not safe for concurrent use.
type estimator struct {
	serviceTime    time.Duration // smoothed duration of a request; 0 before the first sample
	interval       time.Duration // smoothed time between completions while requests are queued; 0 before the first sample
	lastCompletion time.Time     // zero if the queue was empty at the last completion

	backlog   float64 // rejected requests that are expected to retry, as of backlogAt
	backlogAt time.Time
}

// recordCompletion updates the estimates after a request has finished. Its duration counts only if measured is true.
// The duration of a request that timed out is a lower bound, so it can only raise the estimate.
func (e *estimator) recordCompletion(now time.Time, took time.Duration, measured, timedOut, hasWaiters bool) {
	if measured && (!timedOut || took > e.serviceTime) {
		e.serviceTime = smooth(e.serviceTime, took)
	}
	if !hasWaiters {
		e.lastCompletion = time.Time{}
		return
	}
	if !e.lastCompletion.IsZero() {
		e.interval = smooth(e.interval, now.Sub(e.lastCompletion))
	}
	e.lastCompletion = now
}

func smooth(old, sample time.Duration) time.Duration {
	if old == 0 {
		return sample
	}
	return old + time.Duration(float64(sample-old)*smoothing)
}

// pace returns the estimated time between completions while all slots are in use.
func (e *estimator) pace(limit int) time.Duration {
	if e.interval > 0 {
		return e.interval
	}
	return e.serviceTime / time.Duration(max(limit, 1))
}

// recordRejection counts a rejected request and returns its retry delay, before jitter. The delay is the time needed to
// serve the queued requests and those rejected earlier.
func (e *estimator) recordRejection(now time.Time, waiting, limit int) time.Duration {
	pace := e.pace(limit)
	if pace > 0 { // subtract the earlier rejections that have been served since, assuming that they retried on time
		e.backlog = max(0, e.backlog-float64(now.Sub(e.backlogAt))/float64(pace))
	}
	e.backlog++
	e.backlogAt = now
	if pace <= 0 {
		return 2 * minRetryAfter
	}
	e.backlog = min(e.backlog, float64(maxRetryAfter)/float64(pace))
	drain := time.Duration((float64(waiting) + e.backlog) * float64(pace))
	return min(max(drain, 2*minRetryAfter), maxRetryAfter*2/3) // leaves room for jitter in both directions
}

// jitter multiplies d by a factor between 0.5 and 1.5, and clamps the result to the bounds of a retry delay.
func jitter(d time.Duration, random float64) time.Duration {
	return min(max(time.Duration(float64(d)*(0.5+random)), minRetryAfter), maxRetryAfter)
}

package retry

import (
	"fmt"
	"math"
	"time"
)

// Estimate predicts when a backlog will be cleared at the current rates.
type Estimate struct {
	// ETA is the time until the backlog is empty. It is 0 if there is no backlog, or if Never is set.
	ETA time.Duration
	// Never means that messages arrive at least as fast as they are handled.
	Never bool
}

// Drain estimates the time to clear a backlog as backlog ÷ (handled − arrivals). handled is the throughput and arrivals
// is the arrival rate, both in messages per second. A negative or NaN rate counts as 0. An empty backlog always yields
// the zero Estimate.
func Drain(backlog int64, handled, arrivals float64) Estimate {
	if backlog <= 0 {
		return Estimate{}
	}
	if net := nonNegative(handled) - nonNegative(arrivals); net > 0 {
		return Estimate{ETA: secondsToDuration(float64(backlog) / net)}
	}
	return Estimate{Never: true}
}

// String formats the estimate, rounded up: "180 s", "25 min", "30 h", "4 d" or "never".
func (e Estimate) String() string {
	if e.Never {
		return "never"
	}
	for _, unit := range [...]struct {
		limit, size time.Duration
		name        string
	}{
		{10 * time.Minute, time.Second, "s"},
		{2 * time.Hour, time.Minute, "min"},
		{48 * time.Hour, time.Hour, "h"},
	} {
		if e.ETA <= unit.limit {
			return fmt.Sprintf("%d %s", ceilDiv(e.ETA, unit.size), unit.name)
		}
	}
	return fmt.Sprintf("%d d", ceilDiv(e.ETA, 24*time.Hour))
}

func ceilDiv(d, unit time.Duration) int64 {
	n := int64(d / unit)
	if d%unit > time.Millisecond { // a smaller remainder is a rounding error
		n++
	}
	if n == 0 && d > 0 {
		n = 1
	}
	return n
}

func nonNegative(r float64) float64 {
	if !(r > 0) {
		return 0
	}
	return r
}

func secondsToDuration(s float64) time.Duration {
	if s >= math.MaxInt64/float64(time.Second) {
		return math.MaxInt64
	}
	return time.Duration(s * float64(time.Second))
}

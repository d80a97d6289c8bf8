package retry

import (
	"fmt"
	"math"
	"time"
)

// Estimate says when a backlog will be gone, if all goes on as it does. It is a value.
type Estimate struct {
	// ETA is how long it takes. It is 0 when nothing waits, and when it is never.
	ETA time.Duration
	// Never: as much comes as is handled, or more. Exactly as much is never too: the backlog stays what it is.
	Never bool
	// MissingWorkers is how many more workers there have to be at least so that the backlog shrinks. 0 when it does, and when no
	// number would be enough because a worker handles nothing.
	MissingWorkers int
}

// Drain estimates backlog ÷ (workers · each − arrivals). each is how many messages one worker handles in a second, and
// arrivals is how many come in a second, all workers together. A rate that is no number, or below 0, counts as 0.
// Nothing that waits is gone at once, whatever comes.
func Drain(backlog int64, workers int, perWorker, arrivals float64) Estimate {
	if backlog <= 0 {
		return Estimate{}
	}
	workers, perWorker, arrivals = max(workers, 0), nonNegative(perWorker), nonNegative(arrivals)
	if net := float64(workers)*perWorker - arrivals; net > 0 {
		return Estimate{ETA: secondsToDuration(float64(backlog) / net)}
	}
	if perWorker == 0 || math.IsInf(arrivals, 0) {
		return Estimate{Never: true}
	}
	enough := math.Floor(arrivals/perWorker) + 1
	switch { // the quotient is rounded, and so are the products
	case enough*perWorker <= arrivals:
		enough++
	case (enough-1)*perWorker > arrivals:
		enough--
	}
	missing := enough - float64(workers)
	if missing >= math.MaxInt32 {
		return Estimate{Never: true, MissingWorkers: math.MaxInt32}
	}
	return Estimate{Never: true, MissingWorkers: max(int(missing), 1)}
}

// String is the estimate as people read it: "180 s", "25 min", "30 h", "4 d", rounded up, or
// "never, 2 workers short".
func (e Estimate) String() string {
	switch {
	case e.Never && e.MissingWorkers == 0:
		return "never, no number of workers is enough"
	case e.Never && e.MissingWorkers == 1:
		return "never, 1 worker short"
	case e.Never:
		return fmt.Sprintf("never, %d workers short", e.MissingWorkers)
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
	if d%unit > time.Millisecond { // less comes from dividing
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

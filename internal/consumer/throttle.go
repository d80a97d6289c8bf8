package consumer

import (
	"time"

	"github.com/daybook-go/daybook/internal/backoff"
)

// rate returns this segment's share of Spec.Throttle in events per second, or 0 if there is no limit.
func (w *Worker) rate() float64 {
	if w.spec.Throttle == nil {
		return 0
	}
	return float64(w.spec.Throttle()) / float64(max(w.spec.Segments, 1))
}

// throttle waits until the next transaction may begin, and returns how many of n events it may apply: those of a tenth
// of a second, so that the load is even and a new limit takes effect soon.
func (a *application) throttle(n int) int {
	rate := a.w.rate()
	if rate == 0 {
		return n
	}
	backoff.Sleep(a.held, time.Until(a.throttledUntil))
	n = min(n, max(int(rate/10), 1))
	a.throttledUntil = time.Now().Add(time.Duration(float64(n) / rate * float64(time.Second)))
	return n
}

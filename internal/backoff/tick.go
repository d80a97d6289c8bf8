package backoff

import "time"

var processStart = time.Now()

// NextTick returns the first multiple of period after t, counted from the start of the process. Goroutines that sleep
// until it wake together and can share one statement, while different processes stay apart.
func NextTick(t time.Time, period time.Duration) time.Time {
	return t.Add(period - t.Sub(processStart)%period)
}

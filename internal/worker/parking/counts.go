package parking

import (
	"fmt"
	"time"
)

// Degraded is the health state of a worker that has blocked keys. The worker stays ready, because it still processes
// all other keys.
const Degraded = "degraded"

// Counts holds the number of blocked keys in each state. Oldest is the time since when the oldest one is blocked, or
// zero.
type Counts struct {
	Retrying, Parked, Draining int
	Oldest                     time.Time
}

// Summary describes the counts for operators. It is empty if no key is blocked.
func (c Counts) Summary() string {
	n := c.Retrying + c.Parked + c.Draining
	if n == 0 {
		return ""
	}
	return fmt.Sprintf("%d partition keys are blocked since %s: %d retrying, %d parked (see `daybook deadletter list`), %d draining",
		n, c.Oldest.UTC().Format(time.RFC3339), c.Retrying, c.Parked, c.Draining)
}

// Add returns the sum of c and d.
func (c Counts) Add(d Counts) Counts {
	if c.Oldest.IsZero() || !d.Oldest.IsZero() && d.Oldest.Before(c.Oldest) {
		c.Oldest = d.Oldest
	}
	c.Retrying, c.Parked, c.Draining = c.Retrying+d.Retrying, c.Parked+d.Parked, c.Draining+d.Draining
	return c
}

package retry

import (
	"sync"
	"time"
)

// NewClock returns a clock for the waits between attempts. It runs at real speed, and also jumps ahead when simulated
// does. A stopped simulated clock therefore freezes no retry. The clock starts at the real time, and is safe for
// concurrent use.
func NewClock(simulated func() time.Time) func() time.Time {
	return (&clock{simulated: simulated}).now
}

type clock struct {
	simulated func() time.Time

	mu                      sync.Mutex
	lastReal, lastSimulated time.Time
	ahead                   time.Duration
}

func (c *clock) now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	simulated := c.simulated()
	now := time.Now()
	if jump, elapsed := simulated.Sub(c.lastSimulated), now.Sub(c.lastReal); !c.lastReal.IsZero() && jump > elapsed {
		c.ahead += jump - elapsed
	}
	c.lastReal = now
	c.lastSimulated = simulated
	return now.Add(c.ahead)
}

package fair

import (
	"time"

	"github.com/daybook-go/daybook/internal/dispatch/queue"
)

const (
	// A failure counts as failureWeight answers, and a ceiling is set once the failures are ahead by maxDebt.
	failureWeight, maxDebt = 4, 32
	// The nth answer in a row raises a ceiling by n / riseScale, and at most by maxRise. Answer liftAfter removes it.
	riseScale, maxRise = 128, 0.25
	liftAfter          = 512
	// A ceiling that has not helped is tried again after a pause, which doubles each time.
	minCeilingPause, maxCeilingPause = time.Second, time.Minute
)

// ceiling limits the calls to a provider that refuses those beyond a quota. The free workers would otherwise spend the
// attempts of the whole backlog, and then its retry budget. The zero value admits every call.
//
// While many calls fail, a failed one is not replaced. The calls thus fall to the number that the provider accepts. If they
// fall below half of what it has accepted, or the remaining ones hang, the failures have another cause, and the ceiling
// is removed.
type ceiling struct {
	calls       float64 // 0 if there is no ceiling
	debt        int
	inRow       int           // the answers since the last failure
	proven      int           // the most calls in flight at an answer under the ceiling
	latency     time.Duration // of the recent answers
	startedAt   time.Time     // of the latest call
	pause       time.Duration
	pausedUntil time.Time
}

// admits reports whether a call may start beside the running ones.
func (c *ceiling) admits(running int) bool {
	if c.calls == 0 || running < int(c.calls) {
		return true
	}
	if time.Since(c.startedAt) < max(ProbeEvery, 4*c.latency) {
		return false
	}
	c.giveUp()
	return true
}

// answer records an answered call, and fail a failed one. running does not include it.
func (c *ceiling) answer(running int, took time.Duration) {
	c.debt = max(c.debt-1, 0)
	c.latency = max(took, c.latency-c.latency/8)
	if c.inRow++; c.inRow >= liftAfter {
		c.calls, c.proven = 0, 0
	}
	if c.calls > 0 {
		c.calls += min(float64(c.inRow)/riseScale, maxRise)
		c.proven = max(c.proven, running+1)
	}
}

func (c *ceiling) fail(running int) {
	c.inRow = 0
	c.debt = min(c.debt+failureWeight, maxDebt)
	if c.debt == maxDebt && time.Now().After(c.pausedUntil) {
		c.calls = float64(running)
	} else if c.calls > 0 {
		c.calls = max(c.calls-1, 1)
	}
	if 2*int(c.calls) < c.proven {
		c.giveUp()
	}
}

// giveUp removes the ceiling. It pauses only if calls were answered, so that a provider can get one as soon as it recovers.
func (c *ceiling) giveUp() {
	if c.proven > 0 {
		if time.Since(c.pausedUntil) > maxCeilingPause {
			c.pause = 0
		}
		c.pause = min(max(2*c.pause, minCeilingPause), maxCeilingPause)
		c.pausedUntil = time.Now().Add(c.pause)
	}
	c.calls, c.proven = 0, 0
}

// ceiling returns the ceiling that a ticket counts for, or nil, and the calls that run under it.
func (t *Ticket[T]) ceiling() (c *ceiling, running int) {
	switch {
	case t.Line.Kind == queue.Check:
		return nil, 0
	case t.Receiver != nil:
		return &t.Receiver.ceiling, t.Receiver.running
	}
	return t.Line.Lane.ceiling, t.Line.Lane.running
}

// adjustCeiling records the outcome of a ticket that no longer counts as running.
func (t *Ticket[T]) adjustCeiling() {
	switch c, running := t.ceiling(); {
	case c == nil:
	case t.Answered:
		c.answer(running, time.Since(t.began))
	case t.Failed:
		c.fail(running)
	}
}

// HasCeiling reports whether the provider of a ticket seems to be full, so that an attempt at once would fail too.
func (t *Ticket[T]) HasCeiling() bool {
	c, _ := t.ceiling()
	return c != nil && c.calls > 0
}

package fair

import (
	"time"

	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
)

const (
	// A storm is a lead of stormLead failures over those that the answers excuse. The failures of a wave come before its
	// answers, so the answers of one wave, which counts as at least minWave calls, stay in credit, up to maxCredit.
	stormLead = 12
	minWave   = 10
	maxCredit = 96
	// An answer excuses minExcuse failures, and twice the odds of a failure among few calls, but at most maxExcuse.
	minExcuse = 2.0 / 3
	maxExcuse = 2
	// Those odds are measured over the first sampleSize answers of a lenient ceiling.
	sampleSize = 32
	// The nth answer in a row raises a ceiling by n / riseScale, and at most by maxRise. Answer liftAfter removes it.
	riseScale = 128
	maxRise   = 0.25
	liftAfter = 512
	// A storm shows that leniency was wrong, so every failure then counts for strictFor.
	strictFor = 10 * time.Second
)

// ceiling limits the calls to a provider that refuses those beyond a quota. The free workers would otherwise spend the
// attempts of the whole backlog, and then its retry budget. The zero value admits every call.
//
// After a storm, a failed call is not replaced, so the calls fall to the number that the provider accepts. If even a
// lone call fails, the failures may have another cause. They then do not count unless their share grows with the calls.
type ceiling struct {
	calls   float64 // 0 if there is no ceiling
	lead    float64
	odds    float64       // the failures for each answer that are not due to the number of calls
	inRow   int           // the answers since the last failure that has counted, or the last lift
	excused int           // the failures among them
	wave    int           // the most calls in flight at an answer since the last storm
	lenient bool          // only a storm counts
	latency time.Duration // of the recent answers
	heardAt time.Time     // of the last answer, or of the storm that has set the ceiling

	strictUntil time.Time
}

// stands reports whether there is a ceiling. It ends with the answers, because the breaker handles an outage.
func (c *ceiling) stands() bool {
	if c.calls > 0 && time.Since(c.heardAt) >= max(ProbeEvery, 4*c.latency) {
		c.lift()
	}
	return c.calls > 0
}

// lift removes the ceiling. The odds stay, so that the same poison commands cause no second storm.
func (c *ceiling) lift() {
	c.calls = 0
	c.lenient = false
}

// answer records an answered call, and fail a failed one. running does not include it.
func (c *ceiling) answer(running int, took time.Duration) {
	c.wave = max(c.wave, running+1, minWave)
	excuse := min(minExcuse+2*c.odds, maxExcuse)
	c.lead = max(c.lead-excuse, -excuse*float64(c.wave), -maxCredit)
	c.latency = max(took, c.latency-c.latency/8)
	switch c.inRow++; {
	case c.lenient && c.inRow == sampleSize:
		c.odds = float64(c.excused) / sampleSize
	case c.inRow == liftAfter:
		c.odds = min(c.odds, float64(c.excused)/liftAfter) // poison that is gone excuses nothing
		c.lift()
		c.inRow, c.excused = 0, 0
	}
	if c.stands() {
		c.calls += min(float64(c.inRow)/riseScale, maxRise)
		c.heardAt = time.Now()
	}
}

func (c *ceiling) fail(running int) {
	c.excused++
	switch c.lead++; {
	case c.lead >= stormLead:
		c.storm(running)
	case !c.stands() || c.lenient:
	case c.calls < 2 && time.Now().After(c.strictUntil):
		c.lenient = true
		c.lead = min(c.lead, 0)
		c.odds = maxExcuse // until they are measured
	default:
		c.calls = max(c.calls-1, 1)
		c.inRow, c.excused = 0, 0
	}
}

func (c *ceiling) storm(running int) {
	if c.stands() {
		running = max(running, 1)
	} else {
		c.heardAt = time.Now()
	}
	if c.lenient {
		c.strictUntil = time.Now().Add(strictFor)
	}
	*c = ceiling{calls: float64(running), latency: c.latency, heardAt: c.heardAt, strictUntil: c.strictUntil}
}

// ceilings are those of a lane or a receiver. Retries have their own, so that poison commands slow no first attempt.
type ceilings struct{ first, retry ceiling }

// admits reports whether a call may start from a line, beside the running ones.
func (cs *ceilings) admits(kind queue.Line, running int) bool {
	c := &cs.first
	if kind == queue.Retry {
		c = &cs.retry
	}
	return kind == queue.Check || running < int(c.calls) || !c.stands()
}

// ceilings returns the ceilings that a ticket counts for, or nil, and the calls that run under them.
func (t *Ticket[T]) ceilings() (cs *ceilings, running int) {
	switch {
	case t.Line.Kind == queue.Check:
		return nil, 0
	case t.Receiver != nil:
		return &t.Receiver.ceilings, t.Receiver.running
	}
	return t.Line.Lane.ceilings, t.Line.Lane.running
}

// adjustCeilings records the outcome of a ticket that no longer counts as running.
func (t *Ticket[T]) adjustCeilings() {
	switch cs, running := t.ceilings(); {
	case cs == nil:
	case t.Answered:
		cs.first.answer(running, time.Since(t.began))
		cs.retry.answer(running, time.Since(t.began))
	case t.Failed:
		cs.retry.fail(running)
		if t.Line.Kind != queue.Retry {
			cs.first.fail(running)
		}
	}
}

// HasCeiling reports whether the provider of a ticket seems to be full, so that an attempt at once would fail too.
func (t *Ticket[T]) HasCeiling() bool {
	cs, _ := t.ceilings()
	return cs != nil && cs.retry.stands()
}

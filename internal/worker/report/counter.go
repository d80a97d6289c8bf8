package report

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	slotLength = 10 * time.Second
	slotCount  = int64(Window / slotLength)

	// hangsAfter is the least time after which a call counts as hanging.
	hangsAfter = 30 * time.Second
	// calmFor is the least time without a fault after which work that has mixed results counts as recovered.
	calmFor = 10 * time.Second
	// faultExpiry ends the trouble of work that gets no chance to succeed.
	faultExpiry = 15 * time.Minute
	// sampleSize is the number of endings from which a share of faults counts as rare.
	sampleSize = 3 * rareBelow
	// recoveryFactor times the usual distance between two faults must pass without one. That is rarely by chance.
	recoveryFactor = 5
	// longSilence is the number of unanswered requests in a row that unwilling people do not explain. firstSilence
	// applies until the process has seen an answer.
	longSilence, firstSilence = 20, 5
)

var errUndescribed = errors.New("the error is not known")

// epoch is the start of slot 0. Measuring from it uses the monotonic clock.
var epoch = time.Now()

// slotNumber returns the slot of t. The clock of testing/synctest precedes the epoch, and counts as slot 0.
func slotNumber(t time.Time) int64 { return max(0, int64(t.Sub(epoch)/slotLength)) }

// slot holds the endings of ten seconds, and the number of calls that began in them and are still running.
type slot struct {
	number  int64
	counts  Counts
	running int64
}

// counter counts the endings of one work.
type counter struct {
	pool atomic.Pointer[pgxpool.Pool] // that the latest call has used

	mu    sync.Mutex
	slots [slotCount]slot
	// ancient is the number of running calls whose slots have been reused. The first of them began at ancientSince.
	ancient      int64
	ancientSince time.Time
	slowest      time.Duration // of the calls that went well
	progress     time.Time
	resumed      time.Time // see Result.ProgressSince
	last         *Failure  // never modified
	episode      episode
	verdicts     verdictCounter
	answered     bool
	silence      int // the unanswered requests since the latest good ending
}

// episode follows the endings from a fault until the work has recovered.
type episode struct {
	Trouble
	// calm holds the endings since the latest fault.
	calm Counts
	// run counts the latest faults that no success has interrupted.
	run int64
	// sample holds the latest endings, so that an episode ends when its faults have become rare.
	sample      Counts
	sampleSince time.Time
}

func (c *counter) slotAt(t time.Time) *slot {
	number := slotNumber(t)
	s := &c.slots[number%slotCount]
	if s.number < number {
		if c.ancient == 0 {
			c.ancientSince = s.end()
		}
		c.ancient += s.running
		*s = slot{number: number}
	}
	return s
}

func (s *slot) end() time.Time { return epoch.Add(time.Duration(s.number+1) * slotLength) }

func (c *counter) begin(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.slotAt(now); s.number == slotNumber(now) {
		s.running++
	} else { // this goroutine has been suspended for minutes
		c.ancient++
	}
}

// end counts a call. fault is nil unless the ending is a fault.
func (c *counter) end(began, now time.Time, e Ending, fault *Failure) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := &c.slots[slotNumber(began)%slotCount]; s.number == slotNumber(began) {
		s.running--
	} else {
		c.ancient--
	}
	if e == Uncounted {
		return
	}
	switch {
	case e == Unanswered && fault == nil:
		e = Refused
	case e == Unanswered:
		e = TimedOut
	case fault == nil:
		c.answered = true
		c.silence = 0
	}
	c.slotAt(now).counts.count(e)
	c.expire(now)
	if fault == nil {
		if now.Sub(c.progress) >= Window {
			c.resumed = now
		}
		c.progress = now
		c.verdicts.count(now, e)
		c.slowest = max(c.slowest, now.Sub(began))
	} else {
		c.last = fault
	}
	c.episode.count(now, e, fault != nil)
}

// excusesSilence notes an [Unanswered] request, and reports whether it counts as refused.
func (c *counter) excusesSilence() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.silence++
	return c.silence <= firstSilence || c.answered && c.silence <= longSilence
}

func (ep *episode) count(now time.Time, e Ending, isFault bool) {
	switch {
	case isFault && ep.Since.IsZero():
		*ep = episode{Trouble: Trouble{Since: now}, run: 1, sampleSince: now}
	case ep.Since.IsZero():
		return
	case isFault:
		if ep.calm.Succeeded > 0 {
			ep.run = 0
		}
		ep.run++
		ep.calm = Counts{}
	default:
		ep.calm.count(e)
	}
	ep.Counts.count(e)
	ep.sample.count(e)
	if ep.sample.Total() < sampleSize || now.Sub(ep.sampleSince) < calmFor {
		return
	}
	if ep.sample.Rare() {
		*ep = episode{}
		return
	}
	ep.sample = Counts{}
	ep.sampleSince = now
}

// mixed returns the number of good endings between the episode's first and latest fault.
func (ep *episode) mixed() int64 { return ep.Total() - ep.Faults() - ep.calm.Total() }

// seemsRepaired reports whether the work has succeeded for the first time since nine in ten of its faults. A refusal shows
// less, because it may not have reached the faulty code. The episode resumes if another fault follows.
func (ep *episode) seemsRepaired() bool { return ep.calm.Succeeded > 0 && 10*ep.run >= 9*ep.Faults() }

// expire ends an episode whose faults have stopped.
func (c *counter) expire(now time.Time) {
	if c.last == nil {
		return
	}
	ep, quiet := &c.episode, now.Sub(c.last.At)
	if quiet >= faultExpiry {
		c.last = nil
		*ep = episode{}
	} else if quiet >= calmFor && ep.calm.Total()*ep.Faults() >= recoveryFactor*(ep.Faults()+ep.mixed()) {
		*ep = episode{}
	}
}

func (c *counter) result(now time.Time) Result {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.expire(now)
	r := Result{Progress: c.progress, ProgressSince: c.resumed, LastError: c.last}
	for _, s := range c.slots {
		if s.number > slotNumber(now)-slotCount {
			r.Add(s.counts)
		}
	}
	if ep := c.episode; !ep.Since.IsZero() && !ep.seemsRepaired() {
		r.Trouble = &ep.Trouble
	}
	var since time.Time
	if r.Hanging, since = c.hanging(now); r.Hanging == 0 {
		return r
	}
	if r.Trouble == nil {
		r.Trouble = &Trouble{Since: since}
		if c.progress.After(since) { // the hanging calls may be a tiny share
			r.Trouble.Counts = r.Counts
		}
	}
	r.Trouble.TimedOut += r.Hanging
	if r.LastError == nil || now.Sub(r.LastError.At) >= hangsAfter {
		r.LastError = &Failure{Cause: Hanging, Error: "calls have not returned", At: now}
		blamePool(r.LastError, c.pool.Load())
	}
	return r
}

// hanging returns the number of hanging calls, and a time at which the first of them had begun.
func (c *counter) hanging(now time.Time) (n int64, since time.Time) {
	since = now
	add := func(running int64, began time.Time) {
		if running > 0 && now.Sub(began) >= max(hangsAfter, min(2*c.slowest, Window)) {
			n += running
			if began.Before(since) {
				since = began
			}
		}
	}
	add(c.ancient, c.ancientSince)
	for _, s := range c.slots {
		add(s.running, s.end())
	}
	return n, since
}

package mirror

import "time"

const (
	// maxBatch is the most rows that one call gets.
	maxBatch = 500
	// gatherTime lets changes collect after a batch that was not full, unless somebody waits for them.
	gatherTime = 100 * time.Millisecond
	// maxPause is the usual limit of the wait between two attempts of a queue, and between two looks for work.
	maxPause = time.Second
)

// queue paces the rows of one state. It halves a batch that fails until one row fails alone.
//
// An outage looks like a series of rejected rows. The pause therefore grows slowly with each of them, so that a good row
// behind dozens of bad ones waits only seconds.
type queue struct {
	state state
	step  time.Duration // by which each failure extends the pause

	size       int
	failures   int // of single rows or pages, since a call succeeded
	notBefore  time.Time
	lastTenant string
	// newest takes the next batch from the end of the queue, so that new rows pass a series of failing ones.
	newest bool
}

type queues []*queue

func newQueues() queues {
	return queues{
		{state: changed, size: maxBatch, step: 4 * time.Millisecond},
		{state: copying, size: maxBatch, step: 100 * time.Millisecond},
		{state: uncopied, size: maxBatch, step: 4 * time.Millisecond},
		{state: failed, size: maxBatch, step: 50 * time.Millisecond},
		{state: rejected, size: maxBatch, step: 250 * time.Millisecond},
	}
}

// succeeded notes a call that q has made. The target is up, so the other queues try again at once.
func (all queues) succeeded(q *queue, c *claim, now time.Time) {
	for _, other := range all {
		if other.failures > 0 && (other == q || other.state != rejected) {
			other.failures = 0
			other.notBefore = now
		}
	}
	q.lastTenant = c.last.tenant
	q.newest = q.newest && c.full && c.size() == q.size && q.size < maxBatch // the oldest rows must not starve
	if c.full {                                                              // possibly by its bytes
		q.size = min(2*c.size(), maxBatch)
		return
	}
	q.size = maxBatch
	q.notBefore = now.Add(gatherTime)
}

func (q *queue) failed(c *claim, began, now time.Time) {
	if q.state != copying && c.size() > 1 { // a page is not halved, because its rows become marks
		q.size = c.size() / 2
		return
	}
	q.failures++
	q.newest = !q.newest && (q.state == changed || q.state == uncopied)
	q.lastTenant = c.last.tenant
	pause := min(time.Duration(q.failures)*q.step, maxPause)
	if q.state == rejected { // a row that fails slowly takes a tenth of the time at most
		pause = max(pause, 9*now.Sub(began))
	}
	q.notBefore = now.Add(pause)
	if q.failures == 1 { // the row was probably the only cause
		q.size = maxBatch
	}
}

// hurry ends the pauses in which changes collect.
func (all queues) hurry() {
	for _, q := range all {
		if q.failures == 0 {
			q.notBefore = time.Time{}
		}
	}
}

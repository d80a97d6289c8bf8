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

	// suspects is the number of rows at the front of the queue that have failed together. If half of them succeed, the
	// culprit is among the others, which are halved without being tried together.
	suspects int
	// misled is set if all suspects have succeeded, as when the target refuses large batches. Until a row fails alone, a
	// failure then names no suspects.
	misled bool
	// passed counts the rows that were sent since one has failed alone. spacing is the running average of those counts,
	// and so the size of a batch that is about as likely to succeed as to fail.
	passed, spacing int
}

type queues []*queue

func newQueues() queues {
	return queues{
		{state: changed, size: maxBatch, spacing: maxBatch, step: 4 * time.Millisecond},
		{state: copying, size: maxBatch, spacing: maxBatch, step: 100 * time.Millisecond},
		{state: uncopied, size: maxBatch, spacing: maxBatch, step: 4 * time.Millisecond},
		{state: failed, size: maxBatch, spacing: maxBatch, step: 50 * time.Millisecond},
		{state: rejected, size: maxBatch, spacing: maxBatch, step: 250 * time.Millisecond},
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
	q.passed = min(q.passed+c.size(), maxBatch)
	if c.full && q.suspects > c.size() { // the same tenant keeps its turn, so that the suspects stay in front
		q.suspects -= c.size()
		q.size = max(q.suspects/2, 1)
		return
	}
	q.lastTenant = c.last.tenant
	q.newest = q.newest && c.full && c.size() == q.size && q.size < maxBatch // the oldest rows must not starve
	switch {
	case !c.full:
		q.size = maxBatch
		q.notBefore = now.Add(gatherTime)
	case q.suspects > 0:
		q.size = maxBatch
		q.misled = true
	default: // it may be full by its bytes
		q.size = min(2*c.size(), maxBatch)
	}
	q.suspects = 0
}

func (q *queue) failed(c *claim, began, now time.Time) {
	if q.state != copying && c.size() > 1 { // a page is not halved, because its rows become marks
		q.size = c.size() / 2
		if !q.misled {
			q.suspects = c.size()
		}
		return
	}
	if q.state != copying {
		q.spacing = (q.spacing + q.passed) / 2
	}
	q.suspects = 0
	q.misled = false
	q.passed = 0
	q.failures++
	q.newest = !q.newest && (q.state == changed || q.state == uncopied)
	q.lastTenant = c.last.tenant
	pause := min(time.Duration(q.failures)*q.step, maxPause)
	if q.state == rejected { // a row that fails slowly takes a tenth of the time at most
		pause = max(pause, 9*now.Sub(began))
	}
	q.notBefore = now.Add(pause)
	if q.failures == 1 { // the row was probably the only cause
		q.size = max(q.spacing, 1)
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

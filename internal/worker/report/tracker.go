package report

import (
	"cmp"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/base/safetext"
)

// The limits of the texts in a [Failure], in bytes.
const maxError, maxObject = 1000, 200

// Quiet is how long a running worker must go without a failure to count as recovered, if it has had no success.
const Quiet = time.Minute

// Tracker records the successes and failures of one worker. The zero value is ready, and safe for concurrent use.
type Tracker struct {
	mu              sync.Mutex
	progress, since time.Time
	last            *Failure // never modified
}

// newFailure describes err, which has just occurred. fallback is its cause unless [Classify] finds one.
func newFailure(err error, fallback Cause) *Failure {
	cause, object := Classify(err, fallback)
	return &Failure{cause, safetext.Truncate(object, maxObject), safetext.Truncate(err.Error(), maxError), time.Now()}
}

// Fail records a failure, and reports whether it is the first since a success.
func (t *Tracker) Fail(err error, fallback Cause) (first bool) {
	failure := newFailure(err, fallback)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.last, first = failure, t.since.IsZero(); first {
		t.since = failure.At
	}
	return first
}

// Succeed records progress, and reports whether it has ended a failure.
func (t *Tracker) Succeed() (recovered bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	recovered = !t.since.IsZero()
	t.progress, t.since = time.Now(), time.Time{}
	return recovered
}

// Idle records that the worker has nothing to do. That ends a failure, but repeating it does not change the report.
func (t *Tracker) Idle() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.since.IsZero() || t.progress.IsZero() {
		t.progress, t.since = time.Now(), time.Time{}
	}
}

// Expire ends a failure that has not recurred for d. It is for workers that may get no chance to succeed.
func (t *Tracker) Expire(d time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.last != nil && time.Since(t.last.At) >= d {
		t.since = time.Time{}
	}
}

// Observe records a polled condition: err has lasted from since, or there is no failure if err is nil. An unchanged
// error keeps its time, so an erasure removes its text for good.
func (t *Tracker) Observe(since time.Time, err error, fallback Cause) {
	if err == nil {
		t.Idle()
		return
	}
	failure := newFailure(err, fallback)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.since.IsZero() || t.last.Error != failure.Error {
		t.last = failure
	}
	t.since = cmp.Or(t.since, since, failure.At)
}

// Fill returns w with the recorded progress and failure.
func (t *Tracker) Fill(w Worker) Worker {
	t.mu.Lock()
	defer t.mu.Unlock()
	w.Progress, w.FailingSince, w.LastError = t.progress, t.since, t.last
	return w
}

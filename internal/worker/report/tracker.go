package report

import (
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/safetext"
)

// The limits of the texts in a [Failure], in bytes.
const maxError, maxObject = 1000, 200

// Tracker records the successes and failures of one worker. The zero value is ready, and safe for concurrent use.
type Tracker struct {
	mu              sync.Mutex
	progress, since time.Time
	last            *Failure // never modified
}

// NewFailure describes err, which has just occurred. fallback is its cause unless [Classify] finds one.
func NewFailure(err error, fallback Cause) *Failure {
	cause, object := Classify(err, fallback)
	return &Failure{cause, safetext.Truncate(object, maxObject), safetext.Truncate(err.Error(), maxError), time.Now()}
}

// Fail records a failure, and reports whether it is the first since a success.
func (t *Tracker) Fail(err error, fallback Cause) (first bool) {
	failure := NewFailure(err, fallback)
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

// Fill returns w with the recorded progress and failure.
func (t *Tracker) Fill(w Worker) Worker {
	t.mu.Lock()
	defer t.mu.Unlock()
	w.Progress, w.FailingSince, w.LastError = t.progress, t.since, t.last
	return w
}

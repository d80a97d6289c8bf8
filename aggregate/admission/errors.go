package admission

import (
	"fmt"
	"time"

	"github.com/daybook-go/daybook/internal/base/sentinel"
)

// ErrOverloaded means that a gate rejected the request before any of it ran. The request can be retried later.
// [*OverloadedError] has the details.
var ErrOverloaded = sentinel.ErrOverloaded

// Reason says why a request was rejected.
type Reason string

// The reasons for a rejection.
const (
	// QueueFull means that the queue was full, and no queued request had a lower priority.
	QueueFull Reason = "queue full"
	// Displaced means that the request was evicted from the queue by a request of a higher class.
	Displaced Reason = "displaced by a higher class"
	// OverShare means that the queue was full, and the request's tenant had more than its share of it.
	OverShare Reason = "over the share of its tenant"
	// WaitedTooLong means that the request reached the maximum wait of its class.
	WaitedTooLong Reason = "waited too long"
	// Stale means that the request could not have finished before its deadline.
	Stale Reason = "deadline too near"
)

// OverloadedError says why a request was rejected and when to retry it. It matches [ErrOverloaded]. An HTTP server
// should respond with 429 for [OverShare], and with 503 for the other reasons.
type OverloadedError struct {
	Class  Class
	Reason Reason
	// RetryAfter estimates the time needed to serve the queued and the recently rejected requests. It is multiplied by
	// a random factor between 0.5 and 1.5 to spread the retries, and lies between 100 ms and 30 s.
	RetryAfter time.Duration
}

// Error returns a message with the class, the reason and the retry delay.
func (e *OverloadedError) Error() string {
	return fmt.Sprintf("admission: %s request not executed: %s: try again in %v", e.Class, string(e.Reason), e.RetryAfter)
}

// Is reports whether target is [ErrOverloaded].
func (e *OverloadedError) Is(target error) bool { return target == ErrOverloaded }

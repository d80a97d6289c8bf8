package wire

import (
	"fmt"
	"strconv"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

const (
	// HeaderRetry carries the retry policy of a saga's command, in retryFormat.
	HeaderRetry = headerPrefix + "retry"
	retryFormat = "attempts=%d failed=%d base=%d cap=%d" // durations in nanoseconds
	// HeaderAttempts is set on the reply to a failed command that had HeaderRetry. It is the number of attempts used.
	HeaderAttempts = headerPrefix + "attempts"
	// HeaderFailures is set on the reply to a saga's command that had failed attempts, whatever its result.
	HeaderFailures = headerPrefix + "failures"
	// HeaderEffect is set on the reply to a saga's command that was refused, and whose handler may have had an effect. It
	// is a refusals.Effect.
	HeaderEffect = headerPrefix + "effect"
	// HeaderUndoIf carries the flow.Condition of an undo that has one.
	HeaderUndoIf = headerPrefix + "undo-if"
)

// SetRetryHeader adds HeaderRetry, unless r is zero.
func SetRetryHeader(headers map[string]string, r flow.Retry) {
	if r != (flow.Retry{}) {
		headers[HeaderRetry] = fmt.Sprintf(retryFormat, r.Attempts, r.Failed, r.Base, r.Cap)
	}
}

// RetryOf returns the policy in HeaderRetry, or the zero value if the header is missing or invalid.
func RetryOf(command eventstore.RecordedEvent) (r flow.Retry) {
	if text := command.Metadata.Headers[HeaderRetry]; text != "" {
		if _, err := fmt.Sscanf(text, retryFormat, &r.Attempts, &r.Failed, &r.Base, &r.Cap); err != nil {
			return flow.Retry{}
		}
	}
	return r
}

// AttemptsOf returns the value of HeaderAttempts, or 0 if the reply has none.
func AttemptsOf(reply eventstore.RecordedEvent) int {
	n, _ := strconv.Atoi(reply.Metadata.Headers[HeaderAttempts])
	return max(n, 0)
}

// FailuresOf returns the value of HeaderFailures, or 0 if the reply has none.
func FailuresOf(reply eventstore.RecordedEvent) int {
	n, _ := strconv.Atoi(reply.Metadata.Headers[HeaderFailures])
	return max(n, 0)
}

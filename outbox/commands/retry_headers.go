package commands

import (
	"fmt"
	"strconv"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/flow"
)

// Earlier releases ignore these headers, so they can share a store with this one.
const (
	// headerRetry carries the retry policy of a saga's command, in retryFormat.
	headerRetry = headerPrefix + "retry"
	retryFormat = "attempts=%d failed=%d base=%d cap=%d" // durations in nanoseconds
	// headerAttempts is set on the reply to a failed command that had headerRetry. It is the number of attempts used.
	headerAttempts = headerPrefix + "attempts"
)

func setRetryHeader(headers map[string]string, r flow.Retry) {
	if r != (flow.Retry{}) {
		headers[headerRetry] = fmt.Sprintf(retryFormat, r.Attempts, r.Failed, r.Base, r.Cap)
	}
}

// retryOf returns the policy in headerRetry, or the zero value if the header is missing or invalid.
func retryOf(command eventstore.RecordedEvent) (r flow.Retry) {
	if text := command.Metadata.Headers[headerRetry]; text != "" {
		if _, err := fmt.Sscanf(text, retryFormat, &r.Attempts, &r.Failed, &r.Base, &r.Cap); err != nil {
			return flow.Retry{}
		}
	}
	return r
}

// attemptsOf returns the value of headerAttempts, or 0 if the reply has none.
func attemptsOf(reply eventstore.RecordedEvent) int {
	n, _ := strconv.Atoi(reply.Metadata.Headers[headerAttempts])
	return max(n, 0)
}
